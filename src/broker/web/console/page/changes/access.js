// Changes users and ACLs.

import { link } from "../lib/route.js";
import { openChange, sideBySide } from "../ui/change.js";
import { planned } from "./plan.js";

export const OPERATIONS = [
  "read",
  "write",
  "create",
  "delete",
  "alter",
  "describe",
  "describe_configs",
  "alter_configs",
  "cluster_action",
  "idempotent_write",
  "create_tokens",
  "describe_tokens",
  "two_phase_commit",
  "all",
];
export const RESOURCE_TYPES = ["topic", "group", "cluster", "transactional_id", "delegation_token", "user"];
const ROLES = { consumer: "Consume a topic", producer: "Produce to a topic", other: "Something else" };

/** @param {string} user */
export const principalOf = (user) => (/^[A-Z]\w*:/.test(user) ? user : `User:${user}`);

/** @type {(type: string, name: string) => string} */
export const resourceOf = (type, name) => (type === "cluster" ? "kafka-cluster" : name);

export const setPassword = (name = "") =>
  openChange({
    title: name ? `Password of ${name}` : "New user",
    verb: "Save",
    values: { user: name, password: "" },
    fields: (field) =>
      sideBySide(
        !name && field("user", "Name"),
        field("password", "Password", { type: "password", autocomplete: "new-password" }),
      ),
    plan: async ({ user, password }) =>
      user && password ? planned("POST users/{user}", { user }, { password }, { next: link(["access"]) }) : null,
  });

/** @param {string} user */
export const deleteUser = (user) =>
  openChange({
    title: `Delete ${user}`,
    verb: "Delete",
    danger: true,
    confirm: user,
    values: {},
    plan: () => planned("DELETE users/{user}", { user }, undefined),
  });

export const addAcls = () =>
  openChange({
    title: "New ACL",
    verb: "Add",
    values: {
      user: "",
      role: "consumer",
      permission: "allow",
      operation: "read",
      type: "topic",
      name: "",
      group: "",
      host: "",
      prefix: "",
    },
    fields: (field, { role, type }) => [
      sideBySide(
        field("user", "User", { placeholder: "alice, or * for all" }),
        field("role", "May", { options: ROLES }),
      ),
      role === "other" &&
        sideBySide(
          field("permission", "Permission", { options: ["allow", "deny"] }),
          field("operation", "Operation", { options: OPERATIONS }),
          field("type", "Type", { options: RESOURCE_TYPES }),
        ),
      sideBySide(
        (role !== "other" || type !== "cluster") && field("name", role === "other" ? "Name" : "Topic"),
        role === "consumer" && field("group", "Group", { placeholder: "none" }),
        field("host", "From the IP address", { placeholder: "any" }),
      ),
      field("prefix", "Also all names that begin like this", { type: "checkbox" }),
    ],
    async plan({ user, role, name, group, host, prefix, ...other }) {
      const acl = (operation = "", type = "", resource = "") =>
        /** @type {Api.Acl} */ ({
          principal: principalOf(user),
          host: host || "*",
          permission: role === "other" ? other.permission : "allow",
          operation,
          resource_type: type,
          resource: resourceOf(type, resource),
          pattern: prefix && type !== "cluster" && resource !== "*" ? "prefixed" : "literal",
        });
      const acls = [
        role === "other"
          ? acl(other.operation, other.type, name)
          : acl(role === "consumer" ? "read" : "write", "topic", name),
      ];
      if (role === "consumer" && group) acls.push(acl("read", "group", group));
      return user && acls[0].resource
        ? planned("POST acls", {}, { acls }, { next: link(["access"], { tab: "acls" }) })
        : null;
    },
  });

/** @param {Api.Acl} acl */
export const deleteAcl = (acl) =>
  openChange({
    title: "Delete this ACL",
    verb: "Delete",
    danger: true,
    values: {},
    plan: () => planned("POST acls/delete", {}, { acls: [acl] }),
  });

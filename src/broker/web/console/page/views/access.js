// Users, ACLs, and the question "may this user do that?".

import {
  addAcls,
  deleteAcl,
  deleteUser,
  OPERATIONS,
  principalOf,
  RESOURCE_TYPES,
  resourceOf,
  setPassword,
} from "../changes/access.js";
import { cluster, get, may, useGet, useLoad } from "../lib/api.js";
import { words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link } from "../lib/route.js";
import { sideBySide, useFields } from "../ui/change.js";
import { failure, loaded } from "../ui/loaded.js";
import { badge, button, empty, filter, heading, matches, notice, quiet, row, rowLink, tabs } from "../ui/parts.js";
import { table } from "../ui/table.js";

function Users() {
  /** @param {Api.User} user */
  const actions = ({ name }) => [
    button("Set password", () => setPassword(name), { look: "plain", name: `Set password of ${name}` }),
    button("Delete", () => deleteUser(name), { look: "plain", name: `Delete ${name}` }),
  ];
  return loaded(useGet("users"), ({ users }) => [
    row(filter("Filter users"), quiet("Users with a SCRAM password")),
    table({
      label: "Users",
      main: true,
      rows: users.filter((user) => matches(user.name)),
      id: (user) => user.name,
      none: "No user has a SCRAM password.",
      columns: [
        {
          title: "User",
          cell: ({ name }) => rowLink(link(["access"], { tab: "acls", q: `User:${name}` }), name),
          look: "fill",
        },
        { title: "Mechanisms", value: (user) => user.mechanisms.join(", ") },
        may("alter") && { title: "", cell: actions },
      ],
    }),
  ]);
}

function Acls() {
  return loaded(useGet("acls"), ({ acls }) => [
    row(filter("Filter ACLs")),
    table({
      label: "ACLs",
      main: true,
      rows: acls.filter((acl) => matches(acl.principal, acl.resource)),
      id: (acl) => JSON.stringify(acl),
      none: "No ACLs yet.",
      columns: [
        { title: "Principal", value: (acl) => acl.principal },
        { title: "Permission", cell: (acl) => (acl.permission === "deny" ? badge("deny", "warning") : "allow") },
        { title: "Operation", value: (acl) => words(acl.operation) },
        { title: "Type", value: (acl) => words(acl.resource_type) },
        {
          title: "Name",
          value: (acl) => acl.resource,
          cell: (acl) => [acl.resource, " ", acl.pattern === "prefixed" && badge("prefix")],
          look: "fill",
        },
        { title: "Host", value: (acl) => acl.host },
        may("alter") && {
          title: "",
          cell: (acl) => button("Delete", () => deleteAcl(acl), { look: "plain", row: true }),
        },
      ],
    }),
  ]);
}

function Check() {
  const { values, field } = useFields({ user: "", operation: "read", type: "topic", name: "", host: "" });
  const { user, operation, type, name, host } = values;
  const question = {
    principal: principalOf(user),
    operation,
    resource_type: type,
    resource: resourceOf(type, name),
    host,
  };
  const { data, error } = useLoad(
    async (signal) => (user && question.resource ? get("acls/check", question, signal) : null),
    [values],
    0,
  );
  const answer = data
    ? notice(data.allowed ? "good" : "warning", data.allowed ? "Yes." : "No.", data.because)
    : empty("May a user read a topic? Name both.");
  return [
    sideBySide(
      field("user", "User", { placeholder: "alice" }),
      field("operation", "Operation", { options: OPERATIONS.filter((one) => one !== "all") }),
      field("type", "Type", { options: RESOURCE_TYPES }),
      type !== "cluster" && field("name", "Name"),
      field("host", "From the IP address", { placeholder: "yours" }),
    ),
    html`<div aria-live="polite">${error ? failure(error) : answer}</div>`,
  ];
}

export function Access() {
  const hasAcls = cluster.get()?.has_acls;
  const actions = may("alter") && [
    hasAcls && button("New ACL", addAcls, { key: "a" }),
    button("New user", setPassword, { key: "n", look: "primary" }),
  ];
  return [
    heading("Access", { actions }),
    !hasAcls &&
      notice(
        "note",
        "This cluster has no ACLs.",
        html`Whoever gets in may do everything. <code>ottla serve --secure</code> closes it.`,
      ),
    tabs({
      Users: () => html`<${Users} />`,
      ...(hasAcls && { ACLs: () => html`<${Acls} />`, Check: () => html`<${Check} />` }),
    }),
  ];
}

// Creates, edits, pauses, restarts and deletes connectors.

import { get } from "../lib/api.js";
import { link } from "../lib/route.js";
import { pairs, tokens } from "../lib/text.js";
import { openChange } from "../ui/change.js";
import { planned } from "./plan.js";

/**
 * Reads lines of `key=value`, or the JSON that Kafka Connect takes.
 * @type {(text: string) => Record<string, string | null>}
 */
function configIn(text) {
  if (!text.trim().startsWith("{")) return Object.fromEntries(pairs(text.replace(/^\s*#.*/gm, "")));

  // Connect's values are strings. As such, large numbers also stay exact.
  const quoted = tokens(text).map((token) => (/^(-?\d|true$|false$)/.test(token) ? `"${token}"` : token));
  const json = JSON.parse(quoted.join(""));
  return typeof json.config === "object" ? json.config : json;
}

export async function createConnector() {
  const classes = [...new Set((await get("connector-plugins")).plugins.map((plugin) => plugin.class))];
  openChange({
    title: "New connector",
    verb: "Create",
    values: { name: "", plugin: classes[0] ?? "", text: "" },
    fields: (field) => [
      field("name", "Name"),
      field("plugin", "Class", { options: classes }),
      field("text", "Configuration", { rows: 8, placeholder: "key=value, one on each line, or JSON" }),
    ],
    async plan({ name, plugin, text }) {
      const body = { name: name.trim(), config: { "connector.class": plugin, ...configIn(text) } };
      return body.name ? planned("POST connectors", {}, body, { next: link(["connectors", body.name]) }) : null;
    },
  });
}

/** @param {Api.Connector} connector */
export function editConnector({ name: connector, config }) {
  const old = JSON.stringify(config, (_, value) => value ?? "[hidden]", 2);
  openChange({
    title: `Configure ${connector}`,
    verb: "Save",
    values: { text: old },
    fields: (field) => field("text", "Configuration", { rows: 12, help: "[hidden] keeps a secret as it is." }),
    plan: async ({ text }) =>
      text === old ? null : planned("POST connectors/{connector}/config", { connector }, { config: configIn(text) }),
  });
}

/** @type {(connector: string, verb: string, action: Api.ConnectorAction) => void} */
export const actOn = (connector, verb, action) =>
  openChange({
    title: `${verb} ${connector}`,
    verb,
    values: {},
    plan: () => planned("POST connectors/{connector}/actions", { connector }, action),
  });

/** @param {string} connector */
export const deleteConnector = (connector) =>
  openChange({
    title: `Delete ${connector}`,
    verb: "Delete",
    danger: true,
    confirm: connector,
    values: {},
    plan: () => planned("DELETE connectors/{connector}", { connector }, undefined, { next: link(["connectors"]) }),
  });

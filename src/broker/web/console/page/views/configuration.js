// The configuration of a broker, a topic or a group, and the quotas.

import { planned } from "../changes/plan.js";
import { cluster, may, useGet } from "../lib/api.js";
import { byteRate, bytes, count, duration } from "../lib/format.js";
import { html } from "../lib/html.js";
import { route, setQuery } from "../lib/route.js";
import { openChange } from "../ui/change.js";
import { loaded } from "../ui/loaded.js";
import { badge, button, filter, heading, joined, matches, menu, quiet, row, tabs, toggle } from "../ui/parts.js";
import { numbers, table } from "../ui/table.js";

/** @import { Query } from "../lib/route.js" */
/** @typedef {Extract<Api.Route, `${string}/configs`>} ConfigRoute */

/**
 * `604800000` as `7 days`, if the key's name has a unit.
 * @type {(name: string, value: string | null) => string}
 */
function inWords(name, value) {
  const format = name.endsWith(".ms") ? duration : name.endsWith(".bytes") && bytes;
  if (!format || !(Number(value) >= 1000)) return "";
  return Number(value) > Number.MAX_SAFE_INTEGER ? "no limit" : format(Number(value));
}

/** @type {(path: ConfigRoute, owner: Query, config: Api.Config) => void} */
const edit = (path, owner, { name, ...config }) =>
  openChange({
    title: name,
    verb: "Save",
    values: { value: config.value ?? "", reset: "" },
    fields: (field, { value, reset }) => [
      quiet(config.meaning),
      !reset &&
        field("value", "Value", { help: inWords(name, value), type: config.sensitive ? "password" : undefined }),
      config.changed &&
        config.source !== "file" &&
        field("reset", `Go back to the default${config.default ? `, ${config.default}` : ""}`, { type: "checkbox" }),
    ],
    plan: async ({ value, reset }) =>
      reset || value !== (config.value ?? "")
        ? planned(`POST ${path}`, owner, { configs: { [name]: reset ? null : value } })
        : null,
  });

/** @param {Api.Config} config */
function shownValue({ name, value, sensitive, changed, default: usual }) {
  if (sensitive) return badge("hidden");
  if (!value) return quiet(value === null ? "not set" : "empty");
  const notes = [
    inWords(name, value),
    changed && usual && usual !== value && `default ${inWords(name, usual) || usual}`,
  ];
  return [html`<code>${value}</code>`, notes.some(Boolean) && quiet([" (", joined(notes), ")"])];
}

/** @param {{path: ConfigRoute, owner: Query, mayChange: boolean}} props */
function Configs({ path, owner, mayChange }) {
  const { changed } = route.get().query;
  /** @param {Api.Config} config */
  const key = (config) =>
    mayChange && !config.read_only
      ? button(config.name, () => edit(path, owner, config), { look: "plain", row: true })
      : config.name;
  return [
    row(filter("Filter keys"), toggle("Only changed", "changed", "c")),
    loaded(useGet(path, owner, 10_000), (answer) =>
      table({
        label: "Configuration",
        main: true,
        rows: answer.configs.filter((config) => (config.changed || !changed) && matches(config.name, config.value)),
        id: (config) => config.name,
        none: "Every key has its default.",
        columns: [
          { title: "Key", value: (config) => config.name, cell: key, look: "whole" },
          { title: "Value", cell: shownValue, look: "prose" },
          {
            title: "Source",
            value: (config) => config.source,
            cell: (config) => (config.changed ? badge : quiet)(config.source),
          },
          { title: "Meaning", cell: (config) => quiet(config.meaning), look: "prose" },
        ],
      }),
    ),
  ];
}

/** @type {(path: ConfigRoute, owner: Query, mayChange: boolean) => import("../lib/html.js").Content} */
export const configs = (path, owner, mayChange) =>
  html`<${Configs} key=${JSON.stringify(owner)} path=${path} owner=${owner} mayChange=${mayChange} />`;

function Quotas() {
  return loaded(useGet("quotas"), ({ quotas }) =>
    table({
      label: "Quotas",
      main: true,
      rows: quotas,
      none: "No quotas. The tool ottla configs sets them.",
      columns: [
        {
          title: "For",
          value: ({ entity }) =>
            Object.entries(entity)
              .map(([kind, name]) => `${kind} ${name ?? "(default)"}`)
              .join(", "),
          look: "fill",
        },
        numbers("Produce", ({ values }) => values.producer_byte_rate, byteRate),
        numbers("Fetch", ({ values }) => values.consumer_byte_rate, byteRate),
        numbers(
          "Thread time",
          ({ values }) => values.request_percentage,
          (percent) => `${percent} %`,
        ),
        numbers("Partitions a second", ({ values }) => values.controller_mutation_rate, String),
        numbers("Connections a second", ({ values }) => values.connection_creation_rate, count),
      ],
    }),
  );
}

export function Configuration() {
  const { node = `${cluster.get()?.node_id}`, tab } = route.get().query;
  const brokers = useGet("brokers", {}, 0).data?.brokers.filter((broker) => broker.is_broker) ?? [];
  const options = Object.fromEntries(brokers.map(({ node_id: id }) => [id, `Node ${id}`]));
  return [
    heading("Configuration", {
      actions: !tab && brokers.length > 1 && menu("Node", node, options, (id) => setQuery({ node: id })),
    }),
    tabs({
      Broker: () => configs("brokers/{node}/configs", { node }, may("alter_configs")),
      Quotas: () => html`<${Quotas} />`,
    }),
  ];
}

// Kafka Connect: connectors, their tasks, and why they have failed.

import { actOn, createConnector, deleteConnector, editConnector } from "../changes/connectors.js";
import { may, useGet } from "../lib/api.js";
import { plural, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link } from "../lib/route.js";
import { loaded } from "../ui/loaded.js";
import {
  badge,
  button,
  facts,
  filter,
  heading,
  joined,
  linkTo,
  matches,
  notice,
  quiet,
  row,
  rowLink,
  section,
} from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @type {Record<string, import("../ui/parts.js").Tone>} */
const TONES = { FAILED: "bad", UNASSIGNED: "warning", RUNNING: "good" };

const mayConfigure = () => may("alter") && may("alter_configs");

/**
 * Connect calls a connector running even if all its tasks have failed.
 * @param {{state: string, failed?: boolean}} instance
 */
const stateOf = ({ state, failed }) => (failed ? badge("failed", "bad") : badge(words(state), TONES[state]));

/** @param {Api.Connector} connector */
const runningTasks = ({ tasks }) => `${tasks.filter((task) => task.state === "RUNNING").length} of ${tasks.length}`;

/** @param {string | null} cause */
const withoutPackage = (cause) => cause?.replace(/^([a-z]\w*\.)+(?=[A-Z])/, "");

/** @param {string} text */
const breakingAtDots = (text) => text.split(/(?<=\.)/).map((part) => html`${part}<wbr />`);

export function Connectors() {
  return [
    heading("Connectors", {
      actions: mayConfigure() && button("New connector", createConnector, { key: "n", look: "primary" }),
    }),
    loaded(useGet("connectors"), ({ connectors }) => [
      row(filter("Filter connectors"), quiet(plural(connectors.length, "connector"))),
      table({
        label: "Connectors",
        main: true,
        rows: connectors.filter((one) => matches(one.name, one.class)),
        id: (one) => one.name,
        none: "No connectors yet.",
        columns: [
          {
            title: "Connector",
            value: (one) => one.name,
            cell: ({ name }) => rowLink(link(["connectors", name]), name),
          },
          { title: "State", cell: stateOf },
          { title: "Kind", value: (one) => one.kind, look: "minor" },
          { title: "Class", value: (one) => one.class?.split(".").at(-1), look: "minor" },
          { title: "Running tasks", cell: runningTasks, look: "number minor" },
          { title: "Error", cell: (one) => withoutPackage(one.cause), look: "fill" },
        ],
      }),
    ]),
  ];
}

/** @param {Api.Connector} connector */
function actionsOn(connector) {
  const { name, state, failed } = connector;
  return [
    mayConfigure() && button("Delete", () => deleteConnector(name), { key: "D" }),
    may("alter") && [
      ["PAUSED", "STOPPED"].includes(state)
        ? button("Resume", () => actOn(name, "Resume", { action: "resume" }), { key: "p" })
        : button("Pause", () => actOn(name, "Pause", { action: "pause" }), { key: "p" }),
      button("Restart", () => actOn(name, "Restart", { action: failed ? "restart_failed" : "restart" }), { key: "r" }),
    ],
    mayConfigure() && connector.config && button("Edit", () => editConnector(connector), { key: "e", look: "primary" }),
  ];
}

/** @param {Api.Connector} connector */
function tasksOf({ name, tasks }) {
  /** @param {Api.ConnectorTask} task */
  const restart = ({ id }) =>
    button("Restart", () => actOn(name, "Restart", { action: "restart", task: id }), {
      look: "plain",
      name: `Restart task ${id}`,
    });
  return table({
    label: "Tasks",
    rows: tasks,
    none: "It has no tasks now.",
    columns: [
      { title: "Task", value: (task) => task.id },
      { title: "State", cell: stateOf },
      { title: "Worker", value: (task) => task.worker_id, look: "fill" },
      may("alter") && { title: "", cell: restart },
    ],
  });
}

/** @param {Record<string, string | null>} config */
const configOf = (config) =>
  facts(
    Object.entries(config).map(([key, value]) => [
      breakingAtDots(key),
      value === null ? badge("hidden") : html`<code>${breakingAtDots(value)}</code>`,
    ]),
  );

/** @type {(owner: string, trace: string | null) => import("../lib/html.js").Content} */
const traceOf = (owner, trace) =>
  trace && html`<details><summary>Stack trace of ${owner}</summary><pre class="trace">${trace}</pre></details>`;

/** @param {{name: string}} props */
export function Connector({ name }) {
  const state = useGet("connectors/{connector}", { connector: name });
  const { data } = state;
  return [
    heading(name, {
      parent: "Connectors",
      beside: data && [badge(data.kind), stateOf(data)],
      actions: data && actionsOn(data),
    }),
    loaded(state, (connector) => [
      connector.cause &&
        notice("bad", "Failed.", [
          withoutPackage(connector.cause),
          html`<div>${quiet("Words that could be secrets are hidden. The worker's log has the whole error.")}</div>`,
        ]),
      traceOf("the connector", connector.trace),
      connector.tasks.map((task) => traceOf(`task ${task.id}`, task.trace)),
      section("Tasks", tasksOf(connector)),
      Boolean(connector.topics?.length) &&
        section(
          "Topics",
          row(
            joined(
              (connector.topics ?? []).map((topic) => linkTo("topics", topic)),
              "",
            ),
          ),
        ),
      connector.config && section("Configuration", configOf(connector.config)),
    ]),
  ];
}

// Who is connected, why they wait, and which transactions they have open.

import { useGet } from "../lib/api.js";
import { age, byteRate, count, duration, plural, rate, UNKNOWN, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { closeDialog, openDialog } from "../ui/dialog.js";
import { findings, loaded } from "../ui/loaded.js";
import {
  badge,
  button,
  facts,
  filter,
  heading,
  joined,
  linkTo,
  matches,
  quiet,
  row,
  section,
  time,
} from "../ui/parts.js";
import { numbers, pageQuery, table } from "../ui/table.js";
import { assignment } from "./groups.js";

const HIDDEN = "Shown after a login, or on the broker's machine";

/** @param {Api.Client} client */
const nameOf = (client) => client.client_id || "(no client id)";

/** @param {Api.Client} client */
function showClient(client) {
  const writes = client.writes.map(
    ({ topic, records_per_second: records, bytes_per_second: size }) =>
      html`<p>${linkTo("topics", topic)} ${rate(records)}, ${byteRate(size)}</p>`,
  );
  openDialog(
    nameOf(client),
    html`
    <div class="stack">
      ${findings(client.findings, { linked: false })}
      ${facts([
        ["User", client.user || HIDDEN],
        ["Host", client.host || HIDDEN],
        ["Library", client.software ?? UNKNOWN],
        ["Connections", count(client.connections)],
        ["Nodes", client.nodes.join(", ")],
        ["Requests", count(client.requests)],
        ["Last request", client.last_request !== null && `${client.last_request}, ${duration(client.idle_ms)} ago`],
        ["Groups", client.groups.length > 0 && joined(client.groups.map((group) => linkTo("groups", group)))],
        ["Writes to", writes.length > 0 && writes],
      ])}
      <div class="row buttons">${button("Close", closeDialog)}</div>
    </div>`,
  );
}

/** @param {Api.Client} client */
function activity({ stuck, findings: [finding], writes, groups }) {
  const work = joined([
    writes.length > 0 && `writes to ${writes.map((write) => write.topic).join(", ")}`,
    groups.length > 0 && `reads in ${groups.join(", ")}`,
  ]);
  if (stuck) return [badge("stuck", "bad"), " ", finding?.sentence];
  return writes.length + groups.length > 0 ? work : quiet(finding?.sentence);
}

export function Clients() {
  const state = useGet("clients", pageQuery());
  return [
    heading("Clients"),
    row(filter("Filter clients"), state.data && quiet(plural(state.data.total, "client"))),
    loaded(state, ({ clients, total, closed }) => [
      table({
        label: "Clients",
        main: true,
        rows: clients,
        total,
        id: (client) => `${client.host} ${client.user} ${client.client_id}`,
        none: "No client is connected.",
        columns: [
          {
            title: "Client",
            cell: (client) => button(nameOf(client), () => showClient(client), { look: "plain", row: true }),
          },
          { title: "Host", value: (client) => client.host || "hidden" },
          clients.some((client) => client.user && !client.user.endsWith("ANONYMOUS")) && {
            title: "User",
            value: (client) => client.user,
          },
          { title: "Library", cell: (client) => client.software ?? quiet(UNKNOWN), look: "short" },
          { title: "What it does", cell: activity, look: "fill" },
          numbers("Connections", (client) => client.connections),
          numbers("Idle", (client) => client.idle_ms, duration),
        ],
      }),
      closed.length > 0 && section("Closed by a broker", findings(closed)),
    ]),
  ];
}

export function Transactions() {
  return [
    heading("Open transactions"),
    row(filter("Filter transactions"), quiet("Consumers with read_committed wait behind these.")),
    loaded(useGet("transactions"), ({ transactions }) =>
      table({
        label: "Transactions",
        main: true,
        rows: transactions.filter((one) => matches(one.transactional_id, ...one.topics.map(({ topic }) => topic))),
        none: "No transaction is open.",
        columns: [
          { title: "Transactional id", value: (one) => one.transactional_id },
          { title: "State", value: (one) => words(one.state) },
          { title: "Partitions", cell: (one) => assignment(one.topics), look: "prose" },
          numbers(
            "Began",
            (one) => one.started_ms,
            (timeMs) => time(timeMs, age),
          ),
          numbers(
            "Times out",
            (one) => (one.started_ms < 0 ? null : one.started_ms + one.timeout_ms),
            (timeMs) => time(timeMs, age),
          ),
          { title: "Producer id", value: (one) => one.producer_id, look: "number" },
          { title: "Epoch", value: (one) => one.producer_epoch, look: "number" },
          { title: "Coordinator", value: (one) => one.coordinator, look: "number" },
        ],
      }),
    ),
  ];
}

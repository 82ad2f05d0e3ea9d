// The cluster's nodes, their disks, and the partitions that move between them.

import { cancelMove } from "../changes/topics.js";
import { cluster, may, useGet } from "../lib/api.js";
import { byteRate, bytes, duration, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link } from "../lib/route.js";
import { findings, loaded } from "../ui/loaded.js";
import { badge, bar, button, heading, joined, linkTo, quiet, rowLink, section } from "../ui/parts.js";
import { numbers, table } from "../ui/table.js";
import { Spread } from "./spread.js";

/** @param {Api.Broker} broker */
function nodeName({ node_id: node, is_broker }) {
  return is_broker && may("describe_configs")
    ? rowLink(link(["configuration"], { node }), `Node ${node}`)
    : `Node ${node}`;
}

/** @param {Api.Broker[]} brokers */
const nodes = (brokers) =>
  table({
    label: "Nodes",
    main: true,
    rows: brokers,
    columns: [
      { title: "Node", value: (node) => node.node_id, cell: nodeName },
      {
        title: "State",
        cell: ({ state }) => (state === "up" ? state : badge(state, state === "down" ? "bad" : "warning")),
      },
      { title: "Address", value: (node) => node.address },
      brokers.some((node) => node.rack) && { title: "Rack", value: (node) => node.rack },
      {
        title: "Roles",
        cell: (node) =>
          joined([node.is_broker && "broker", node.leads_quorum ? "quorum leader" : node.is_voter && "voter"]),
      },
      { title: "Version", value: (node) => node.version },
      numbers("Uptime", (node) => node.uptime_ms, duration),
      numbers("Leaders", (node) => node.leaders),
      numbers("Replicas", (node) => node.replicas),
      numbers("Connections", (node) => node.connections),
      numbers("In", (node) => node.rates?.bytes_in_per_second, byteRate),
      numbers("Out", (node) => node.rates?.bytes_out_per_second, byteRate),
    ],
  });

/** @param {Api.Broker[]} brokers */
function disks(brokers) {
  const rows = brokers.flatMap((broker) => broker.disks.map((disk) => ({ ...disk, node: broker.node_id })));
  return (
    rows.length > 0 &&
    section(
      "Disks",
      table({
        label: "Disks",
        rows,
        columns: [
          { title: "Node", value: (disk) => disk.node },
          { title: "Log directory", value: (disk) => disk.path, look: "mono fill" },
          {
            title: "State",
            cell: ({ state }) =>
              state === "writable" ? state : badge(words(state), state === "low_space" ? "warning" : "bad"),
          },
          numbers("Used by Ottla", (disk) => disk.used_bytes, bytes),
          numbers("Free", (disk) => disk.free_bytes, bytes),
          numbers("Size", (disk) => disk.total_bytes, bytes),
          numbers(
            "Full",
            ({ free_bytes: free, total_bytes: total }) => (total && free !== null ? 1 - free / total : null),
            (part) => [`${Math.round(100 * part)} %`, bar(part, 1)],
          ),
        ],
      }),
    )
  );
}

/** @param {Api.Moving[]} rows */
const moving = (rows) =>
  rows.length > 0 &&
  section(
    "Partitions that move",
    table({
      label: "Partitions that move",
      rows,
      columns: [
        { title: "Topic", cell: (move) => linkTo("topics", move.topic), look: "fill" },
        { title: "Partition", value: (move) => move.partition, look: "number" },
        { title: "From", cell: (move) => move.replicas.filter((node) => !move.adding.includes(node)).join(", ") },
        { title: "To", cell: (move) => move.replicas.filter((node) => !move.removing.includes(node)).join(", ") },
        may("alter") && {
          title: "",
          cell: (move) => button("Stop", () => cancelMove(move), { look: "plain", row: true }),
        },
      ],
    }),
  );

export function Brokers() {
  return [
    heading("Brokers", { beside: quiet(`cluster ${cluster.get()?.cluster_id}`) }),
    loaded(useGet("brokers"), ({ brokers, moves }) => [
      findings(brokers.flatMap((broker) => broker.findings)),
      nodes(brokers),
      may("describe") && html`<${Spread} />`,
      disks(brokers),
      moving(moves),
    ]),
  ];
}

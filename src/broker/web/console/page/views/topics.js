// The list of topics, and one topic with its tabs.

import { produce } from "../changes/records.js";
import { addPartitions, copyTopic, createTopic, deleteTopic, emptyTopic, movePartitions } from "../changes/topics.js";
import { get, may, useGet, useLoad } from "../lib/api.js";
import { byteRate, bytes, count, plural, rate } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link, route } from "../lib/route.js";
import { loaded } from "../ui/loaded.js";
import {
  badge,
  bar,
  button,
  figures,
  filter,
  heading,
  joined,
  quiet,
  row,
  rowLink,
  tabs,
  toggle,
} from "../ui/parts.js";
import { fromHistory, plots } from "../ui/plot.js";
import { numbers, pageQuery, table } from "../ui/table.js";
import { configs } from "./configuration.js";
import { GROUP_COLUMNS } from "./groups.js";
import { Messages } from "./messages.js";

/** To count a topic, the broker reads all of it. */
const MAX_COUNTED_BYTES = 16_000_000;

/** @param {Api.TopicRow} topic */
const marks = (topic) =>
  joined(
    [
      topic.offline > 0 && badge(`${topic.offline} offline`, "bad"),
      topic.under_replicated > 0 && badge(`${topic.under_replicated} under-replicated`, "warning"),
      topic.unknown > topic.offline && badge(`${topic.unknown} not counted`, "warning"),
      topic.compacted && badge("compacted"),
      topic.internal && badge("internal"),
    ],
    " ",
  );

/** @param {Api.TopicRow} topic */
export const topicName = (topic) => [rowLink(link(["topics", topic.name]), topic.name), " ", marks(topic)];

export function Topics() {
  const state = useGet("topics", { ...pageQuery(), internal: Boolean(route.get().query.internal) });
  return [
    heading("Topics", { actions: may("create") && button("New topic", createTopic, { key: "n", look: "primary" }) }),
    row(
      filter("Filter topics"),
      toggle("Internal", "internal", "i"),
      state.data && quiet(plural(state.data.total, "topic")),
    ),
    loaded(state, ({ topics, total }) =>
      table({
        label: "Topics",
        main: true,
        rows: topics,
        total,
        id: (topic) => topic.name,
        none: "No topics yet.",
        columns: [
          { title: "Topic", cell: topicName, sort: "name", look: "fill" },
          numbers("Partitions", (topic) => topic.partition_count, count, "partition_count"),
          numbers("Replicas", (topic) => topic.replication_factor, count, "replication_factor"),
          numbers("Groups", (topic) => topic.group_count, count, "group_count"),
          numbers("Offsets", (topic) => topic.records, count, "records"),
          numbers("Size", (topic) => topic.size_bytes, bytes, "size_bytes"),
          topics.some((topic) => topic.bucket_bytes > 0) &&
            numbers("In the bucket", (topic) => topic.bucket_bytes, bytes, "bucket_bytes"),
          numbers("Written", (topic) => topic.records_in_per_second, rate, "records_in_per_second"),
          numbers("Bytes in", (topic) => topic.bytes_in_per_second, byteRate, "bytes_in_per_second"),
          numbers("Bytes out", (topic) => topic.bytes_out_per_second, byteRate, "bytes_out_per_second"),
        ],
      }),
    ),
  ];
}

/** @param {Api.Partition} partition */
const replicasOf = ({ replicas, in_sync, adding, removing }) =>
  joined(
    replicas.map((node) => {
      if (adding.includes(node)) return badge(`${node} joins`);
      if (removing.includes(node)) return badge(`${node} leaves`);
      return in_sync.includes(node) ? `${node}` : badge(`${node} not in sync`, "warning");
    }),
  );

/** @param {Api.Topic} topic */
function partitions(topic) {
  const largest = topic.partitions.reduce((most, one) => Math.max(most, one.size_bytes ?? 0), 0);
  const list = table({
    label: "Partitions",
    main: true,
    rows: topic.partitions,
    columns: [
      {
        title: "Partition",
        value: (one) => one.partition,
        cell: ({ partition }) => rowLink(link(["topics", topic.name], { q: `partition:${partition}` }), partition),
      },
      { title: "Leader", value: (one) => one.leader, cell: (one) => one.leader ?? badge("none", "bad") },
      { title: "Replicas", cell: replicasOf, look: "fill" },
      numbers("Start offset", (one) => one.start_offset),
      topic.partitions.some((one) => one.stable_offset !== one.end_offset) &&
        numbers("Stable offset", (one) => one.stable_offset),
      numbers("End offset", (one) => one.end_offset),
      numbers(
        "Size",
        (one) => one.size_bytes,
        (size) => [bytes(size), bar(size, largest)],
      ),
      topic.bucket_bytes > 0 && numbers("In the bucket", (one) => one.bucket_bytes, bytes),
    ],
  });
  return [
    topic.history && plots(fromHistory(topic.history, "Records written", rate, { "": "records_in_per_second" })),
    row(
      may("alter", topic) && button("Add partitions", () => addPartitions(topic), { key: "a" }),
      may("alter") && button("Move partitions", () => movePartitions(topic), { key: "m" }),
    ),
    list,
  ];
}

/** @param {Api.Topic} topic */
const actionsOn = (topic) =>
  !topic.internal && [
    may("delete", topic) && [
      button("Delete", () => deleteTopic(topic.name), { key: "D" }),
      button("Empty", () => emptyTopic(topic.name), { key: "E" }),
    ],
    may("create") && may("describe_configs", topic) && button("Copy settings", () => copyTopic(topic), { key: "C" }),
    may("write", topic) && button("Produce", () => produce(topic), { key: "p", look: "primary" }),
  ];

/**
 * Markers of transactions, aborted records and compacted ones have offsets too. So offsets are only an upper bound.
 * @param {{topic: Api.Topic}} props
 */
function RecordCount({ topic: { name, records: offsets, size_bytes: size, records_in_per_second: written } }) {
  // A busy topic would be read again every few seconds.
  const isCheap = size <= MAX_COUNTED_BYTES / (written > 0 ? 16 : 1);
  const load = async () => (isCheap ? (await get("topics/{topic}/count", { topic: name })).records : null);
  const { data, error } = useLoad(load, [offsets, size, isCheap], 0);
  if (data === undefined && !error) return html`<span aria-busy="true">…</span>`;
  return data == null ? `at most ${count(offsets)}` : count(data);
}

/**
 * A group's figures for one topic. Its age and trend are known only for all its topics together.
 * @type {(topic: string, group: Api.GroupRow) => Api.GroupRow}
 */
function within(topic, group) {
  const own = group.topics.find((one) => one.topic === topic);
  if (!own || group.topics.length === 1) return group;
  const figures = { ...group, topics: [own], lag: own.lag, read_per_second: own.read_per_second };
  if (own.lag === group.lag) return figures;
  return { ...figures, lag_seconds: null, stuck: false, trend: own.lag > 0 ? "unknown" : "caught_up" };
}

/** @param {{name: string}} props */
export function Topic({ name }) {
  const state = useGet("topics/{topic}", { topic: name });
  return [
    heading(name, {
      parent: "Topics",
      beside: state.data && marks(state.data),
      actions: state.data && actionsOn(state.data),
    }),
    loaded(state, (topic) => [
      figures({
        Records: html`<${RecordCount} topic=${topic} />`,
        [topic.bucket_bytes > 0 ? "On disk" : "Size"]: bytes(topic.size_bytes),
        "In the bucket": topic.bucket_bytes > 0 && bytes(topic.bucket_bytes),
        Partitions: count(topic.partition_count),
        Replicas: topic.replication_factor,
        Written: rate(topic.records_in_per_second),
        "Bytes in": byteRate(topic.bytes_in_per_second),
        "Bytes out": byteRate(topic.bytes_out_per_second),
      }),
      tabs({
        ...(may("read", topic) && { Messages: () => html`<${Messages} topic=${topic} />` }),
        Groups: () =>
          table({
            label: "Groups",
            main: true,
            rows: topic.groups.map((group) => within(name, group)),
            id: (group) => group.name,
            none: "No group reads this topic.",
            columns: Object.values(GROUP_COLUMNS),
          }),
        Partitions: () => partitions(topic),
        ...(may("describe_configs", topic) && {
          Configuration: () => configs("topics/{topic}/configs", { topic: name }, may("alter_configs", topic)),
        }),
      }),
    ]),
  ];
}

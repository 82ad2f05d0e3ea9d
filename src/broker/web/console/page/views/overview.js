// The first view: what is wrong, the last hour, and where to look next.

import { createTopic } from "../changes/topics.js";
import { cluster, may, useGet } from "../lib/api.js";
import { byteRate, bytes, compact, count, duration, rate } from "../lib/format.js";
import { html } from "../lib/html.js";
import { findings, loaded } from "../ui/loaded.js";
import { bar, button, figures, heading, notice, quiet, section } from "../ui/parts.js";
import { fromHistory, plots } from "../ui/plot.js";
import { numbers, table } from "../ui/table.js";
import { GROUP_COLUMNS } from "./groups.js";
import { firstRecord } from "./messages.js";
import { topicName } from "./topics.js";

/** @param {Api.History} history */
const lastHour = (history) =>
  plots(
    fromHistory(history, "Records written", rate, { "": "records_in_per_second" }),
    fromHistory(history, "Bytes written", byteRate, { "": "bytes_in_per_second" }),
    fromHistory(history, "Bytes read", byteRate, { "": "bytes_out_per_second" }),
    fromHistory(history, "Latency of writes", duration, { p99: "produce_p99_ms", mean: "produce_mean_ms" }),
    fromHistory(history, "Lag in records", compact, { "": "lag" }),
    fromHistory(history, "On disk", bytes, { "": "disk_bytes" }),
  );

/** @param {Api.Overview} overview */
function topLists({ slowest_groups: groups, largest_topics: topics }) {
  const { name, trend, lag, behind } = GROUP_COLUMNS;
  const slowest = table({
    label: "Slowest groups",
    rows: groups,
    id: (group) => group.name,
    none: "No group is behind.",
    columns: [name, trend, lag, behind],
  });
  const largest = table({
    label: "Largest topics",
    rows: topics,
    id: (topic) => topic.name,
    columns: [
      { title: "Topic", cell: topicName, look: "fill" },
      numbers("Written", (topic) => topic.records_in_per_second, rate),
      numbers(
        "Size",
        (topic) => topic.size_bytes,
        (size) => [bytes(size), bar(size, topics[0].size_bytes)],
      ),
    ],
  });
  return html`<div class="columns">${section("Slowest groups", slowest)}${section("Largest topics", largest)}</div>`;
}

export function Overview() {
  const { bootstrap, version } = cluster.get() ?? {};
  return [
    heading("Overview", {
      beside: quiet(`${bootstrap} · version ${version}`),
      actions: may("create") && button("New topic", createTopic, { key: "n" }),
    }),
    loaded(useGet("overview"), (all) => [
      all.findings.length + all.missing_nodes.length === 0 && notice("good", "All is well."),
      findings(all.findings),
      figures({
        Brokers: all.brokers_up < all.brokers ? `${all.brokers_up} of ${all.brokers}` : all.brokers,
        Topics: count(all.topics),
        Partitions: count(all.partitions),
        Groups: count(all.groups),
        Clients: all.clients !== null && count(all.clients),
        Connectors: all.connectors != null && count(all.connectors),
        Offsets: count(all.records),
        [all.bucket_bytes > 0 ? "On disk" : "Size"]: bytes(all.size_bytes),
        "In the bucket": all.bucket_bytes > 0 && bytes(all.bucket_bytes),
      }),
      all.topics === 0 ? firstRecord("letters") : [all.history && lastHour(all.history), topLists(all)],
    ]),
  ];
}

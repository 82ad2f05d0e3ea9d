// Groups of all four kinds: how far behind they are, and why.

import { deleteGroup, deleteOffsets, resetOffsets, skipRecord } from "../changes/groups.js";
import { may, useGet } from "../lib/api.js";
import { age, compact, count, duration, plural, rate, UNKNOWN, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link } from "../lib/route.js";
import { findings, loaded } from "../ui/loaded.js";
import {
  badge,
  bar,
  button,
  figures,
  filter,
  heading,
  joined,
  linkTo,
  quiet,
  row,
  rowLink,
  tabs,
  time,
} from "../ui/parts.js";
import { fromHistory, plots } from "../ui/plot.js";
import { numbers, pageQuery, table } from "../ui/table.js";
import { configs } from "./configuration.js";

/** @param {Api.GroupRow} group */
function trendOf({ stuck, trend, topics }) {
  const stuckIn = topics.flatMap((one) => one.stuck_partitions ?? []).length;
  if (stuckIn > 0) return badge(`${plural(stuckIn, "partition")} stuck`, "bad");
  return stuck ? badge(words(trend), "bad") : quiet(trend === "unknown" ? UNKNOWN : words(trend));
}

/** @param {Api.GroupRow} group */
const lagOf = (group) => `${group.lag_is_partial ? "at least " : ""}${count(group.lag)}`;

/** @param {number | null} value */
const seconds = (value) => (value === 0 ? "0 s" : duration(value && value * 1000));

/** @param {Api.Assigned[]} all */
export const assignment = (all) =>
  joined(
    all.map(({ topic, partitions }) => [linkTo("topics", topic), " ", quiet(partitions.join(", "))]),
    " · ",
  );

/** @type {Record<string, import("../ui/table.js").Column<Api.GroupRow>>} */
export const GROUP_COLUMNS = {
  name: {
    title: "Group",
    cell: ({ name }) => rowLink(link(["groups", name]), name || "(no name)"),
    sort: "name",
    look: "fill",
  },
  kind: { title: "Kind", value: (group) => group.kind, sort: "kind", look: "minor" },
  state: { title: "State", value: (group) => words(group.state), sort: "state", look: "minor" },
  topics: {
    title: "Topics",
    cell: (group) => joined(group.topics.slice(0, 20).map(({ topic }) => topic)),
    look: "short minor",
  },
  members: numbers("Members", (group) => group.member_count, count, "member_count"),
  read: numbers("Read", (group) => group.read_per_second, rate, "read_per_second"),
  lag: { title: "Lag", value: (group) => group.lag, cell: lagOf, sort: "lag", look: "number" },
  behind: numbers("Behind", (group) => group.lag_seconds, seconds, "lag_seconds"),
  trend: { title: "Trend", cell: trendOf },
};

export function Groups() {
  const state = useGet("groups", pageQuery());
  return [
    heading("Groups"),
    row(filter("Filter groups"), state.data && quiet(plural(state.data.total, "group"))),
    loaded(state, ({ groups, total }) =>
      table({
        label: "Groups",
        main: true,
        rows: groups,
        total,
        id: (group) => group.name,
        none: "No groups yet. One appears when a consumer with a group.id connects.",
        columns: Object.values(GROUP_COLUMNS),
      }),
    ),
  ];
}

/** @param {Api.Group} group */
function partitions(group) {
  const clients = new Map(group.members.map((member) => [member.member_id, member.client_id]));
  const largest = group.partitions.reduce((most, one) => Math.max(most, one.lag ?? 0), 0);
  /** @param {Api.GroupPartition} one */
  const actions = ({ topic, partition, committed_offset: offset, lag }) => {
    const next = link(["topics", topic], { q: `partition:${partition} offset:${offset ?? 0}..`, oldest: true });
    const skip = () => skipRecord(group.name, topic, partition);
    return (
      Boolean(lag) && [
        rowLink(next, "Next record"),
        " ",
        may("read", group) && button("Skip", skip, { look: "plain", name: `Skip a record of ${topic} ${partition}` }),
      ]
    );
  };
  return table({
    label: "Partitions",
    main: true,
    rows: group.partitions,
    id: (one) => `${one.topic} ${one.partition}`,
    none: "The group has no partition and no committed offset.",
    columns: [
      { title: "Topic", value: (one) => one.topic, cell: (one) => linkTo("topics", one.topic) },
      { title: "Partition", value: (one) => one.partition, look: "number" },
      {
        title: "Read by",
        cell: (one) => one.owners.map((id) => clients.get(id) || id).join(", ") || quiet("nobody"),
        look: "fill",
      },
      numbers(
        "Last commit",
        (one) => one.committed_at_ms,
        (timeMs) => time(timeMs, age),
      ),
      numbers("Offset", (one) => one.committed_offset),
      numbers("End", (one) => one.end_offset),
      numbers(
        "Lag",
        (one) => one.lag,
        (lag) => [count(lag), bar(lag, largest, group.stuck ? "bad" : "note")],
      ),
      { title: "", cell: actions },
    ],
  });
}

/** @param {Api.Group} group */
const members = (group) =>
  table({
    label: "Members",
    main: true,
    rows: group.members,
    none: "The group has no members now.",
    columns: [
      {
        title: "Client",
        value: (member) => member.client_id,
        cell: ({ client_id: id }) => (id && may("describe") ? rowLink(link(["clients"], { q: id }), id) : id),
      },
      { title: "Host", value: (member) => member.host },
      { title: "Member id", cell: ({ member_id: id }) => html`<span title=${id}>${id}</span>`, look: "mono" },
      group.members.some((member) => member.instance_id) && {
        title: "Instance id",
        value: (member) => member.instance_id,
      },
      { title: "Partitions", cell: (member) => assignment(member.assigned), look: "prose" },
    ],
  });

/** @param {{name: string}} props */
export function Group({ name }) {
  const state = useGet("groups/{group}", { group: name });
  const { data } = state;
  const actions = data && [
    may("delete", data) && button("Delete", () => deleteGroup(name), { key: "D" }),
    may("delete", data) && data.topics.length > 0 && button("Delete offsets", () => deleteOffsets(data), { key: "O" }),
    may("read", data) && button("Reset offsets", () => resetOffsets(data), { key: "o", look: "primary" }),
  ];
  return [
    heading(name, {
      parent: "Groups",
      actions,
      beside: data && [badge(data.kind), badge(words(data.state)), data.stuck && trendOf(data)],
    }),
    loaded(state, (group) => [
      findings(group.findings, { linked: false }),
      figures({
        Lag: lagOf(group),
        Behind: seconds(group.lag_seconds),
        Read: rate(group.read_per_second),
        Written: rate(group.written_per_second),
        Members: count(group.member_count),
        "Caught up in": Boolean(group.caught_up_in_seconds) && seconds(group.caught_up_in_seconds),
      }),
      group.history && plots(fromHistory(group.history, "Lag in records", compact, { "": "lag" })),
      tabs({
        Partitions: () => partitions(group),
        Members: () => members(group),
        ...(may("describe_configs", group) && {
          Configuration: () => configs("groups/{group}/configs", { group: name }, may("alter_configs", group)),
        }),
      }),
    ]),
  ];
}

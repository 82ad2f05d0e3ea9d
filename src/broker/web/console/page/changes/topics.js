// Creates, grows, moves, empties and deletes topics.

import { get } from "../lib/api.js";
import { link } from "../lib/route.js";
import { pairs } from "../lib/text.js";
import { openChange, sideBySide } from "../ui/change.js";
import { integer, integers, planned } from "./plan.js";

/** @type {Record<string, Record<string, string>>} */
const RETENTIONS = {
  default: {},
  "for an hour": { "retention.ms": "3600000" },
  "for a day": { "retention.ms": "86400000" },
  "for 7 days": { "retention.ms": "604800000" },
  "for 30 days": { "retention.ms": "2592000000" },
  forever: { "retention.ms": "-1" },
  "the last of each key": { "cleanup.policy": "compact" },
};

export const createTopic = (like = { partitions: "", replicas: "", configs: "" }) =>
  openChange({
    title: "New topic",
    verb: "Create",
    values: { name: "", keep: "default", ...like },
    fields: (field) => [
      field("name", "Name"),
      sideBySide(
        field("partitions", "Partitions", { placeholder: "default" }),
        field("replicas", "Replicas", { placeholder: "default" }),
        field("keep", "Keep records", { options: Object.keys(RETENTIONS) }),
      ),
      field("configs", "More configuration", { rows: 2, placeholder: "key=value, one on each line" }),
    ],
    async plan({ name, partitions, replicas, keep, configs }) {
      const topic = {
        name: name.trim(),
        partitions: integer(partitions),
        replication_factor: integer(replicas),
        configs: { ...Object.fromEntries(pairs(configs)), ...RETENTIONS[keep] },
      };
      return topic.name ? planned("POST topics", {}, topic, { next: link(["topics", topic.name]) }) : null;
    },
  });

/** @param {Api.Topic} topic */
export async function copyTopic(topic) {
  const { configs } = await get("topics/{topic}/configs", { topic: topic.name });
  const lines = configs.filter((config) => config.source === "topic").map(({ name, value }) => `${name}=${value}`);
  createTopic({
    partitions: `${topic.partition_count}`,
    replicas: `${topic.replication_factor}`,
    configs: lines.join("\n"),
  });
}

/** @param {string} topic */
export const deleteTopic = (topic) =>
  openChange({
    title: `Delete ${topic}`,
    verb: "Delete",
    danger: true,
    confirm: topic,
    values: {},
    plan: () => planned("DELETE topics/{topic}", { topic }, undefined, { next: link(["topics"]) }),
  });

/**
 * Deletes the records of the preview, and none that have come since.
 * @param {string} topic
 */
export const emptyTopic = (topic) =>
  openChange({
    title: `Empty ${topic}`,
    verb: "Delete records",
    danger: true,
    confirm: topic,
    values: { partitions: "", before: "" },
    fields: (field) =>
      sideBySide(
        field("partitions", "Partitions", { placeholder: "all" }),
        field("before", "Before offset", { placeholder: "the end" }),
      ),
    plan: async ({ partitions, before }) =>
      planned(
        "POST topics/{topic}/empty",
        { topic },
        { partitions: integers(partitions), before_offset: integer(before) },
        { exactly: ({ positions }) => ({ positions }) },
      ),
  });

/** @param {Api.Topic} topic */
export const addPartitions = ({ name: topic, partition_count: now }) =>
  openChange({
    title: `Add partitions to ${topic}`,
    verb: "Add",
    danger: true,
    values: { total: `${now + 1}` },
    fields: (field) => field("total", "New number of partitions", { help: `It has ${now} now.` }),
    async plan({ total }) {
      const count = integer(total);
      return count ? planned("POST topics/{topic}/partitions", { topic }, { count }) : null;
    },
  });

/**
 * Spreads partitions evenly over brokers. A replica stays where it is if it can, because each move copies its records.
 * @type {(partitions: Api.Partition[], brokers: number[], factor: number) => Api.Placement[]}
 */
function spread(partitions, brokers, factor) {
  if (factor < 1 || factor > brokers.length) throw new Error(`These brokers can have 1 to ${brokers.length} replicas.`);
  const loads = brokers.map((node) => ({ node, replicas: 0, leaders: 0 }));
  return partitions.flatMap(({ partition, replicas: old }) => {
    const rank = (node = 0) => (old.includes(node) ? old.indexOf(node) : old.length);
    const chosen = loads.toSorted((a, b) => a.replicas - b.replicas || rank(a.node) - rank(b.node)).slice(0, factor);
    chosen.sort((a, b) => a.leaders - b.leaders || rank(a.node) - rank(b.node));
    chosen[0].leaders++;
    for (const load of chosen) load.replicas++;
    const replicas = chosen.map((load) => load.node);
    return replicas.join() === old.join() ? [] : [{ partition, replicas }];
  });
}

/** @param {Api.Topic} topic */
export async function movePartitions(topic) {
  const up = (await get("brokers")).brokers.filter((node) => node.is_broker && node.state === "up");
  const racks = up
    .filter((node) => node.rack)
    .map((node) => `${node.node_id} is in ${node.rack}`)
    .join(", ");
  openChange({
    title: `Move partitions of ${topic.name}`,
    verb: "Move",
    danger: true,
    values: {
      brokers: up.map((node) => node.node_id).join(", "),
      partitions: "",
      replicas: `${topic.replication_factor}`,
    },
    fields: (field) =>
      sideBySide(
        field("brokers", "Spread over brokers", { help: racks && `This ignores racks: ${racks}.` }),
        field("partitions", "Partitions", { placeholder: "all" }),
        field("replicas", "Replicas"),
      ),
    async plan(values) {
      const [brokers, wanted, factor] = [
        integers(values.brokers),
        integers(values.partitions),
        integer(values.replicas),
      ];
      if (!brokers || factor === undefined) return null;
      const partitions = topic.partitions.filter(({ partition }) => wanted?.includes(partition) ?? true);
      const moves = spread(partitions, [...new Set(brokers)], factor);
      if (moves.length === 0) return { preview: "No partition has to move for this." };
      return planned("POST topics/{topic}/moves", { topic: topic.name }, { moves });
    },
  });
}

/** @param {Api.Moving} move */
export const cancelMove = ({ topic, partition }) =>
  openChange({
    title: `Stop the move of ${topic} ${partition}`,
    verb: "Stop the move",
    values: {},
    plan: () => planned("POST topics/{topic}/moves", { topic }, { moves: [{ partition, replicas: null }] }),
  });

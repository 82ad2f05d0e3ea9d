// Moves and deletes the offsets of groups, and deletes groups.

import { localTime, zone } from "../lib/format.js";
import { link } from "../lib/route.js";
import { openChange, sideBySide } from "../ui/change.js";
import { integer, integers, planned } from "./plan.js";

const TARGETS = { earliest: "Earliest", latest: "Latest", time: "Time", offset: "Offset", shift: "Shift by" };
const HOUR_MS = 3_600_000;

/**
 * Commits the offsets of the preview, also if more records have come since.
 * @param {string} group
 * @param {Api.Reset} reset
 */
const planReset = (group, reset) =>
  planned("POST groups/{group}/offsets", { group }, reset, {
    exactly: ({ positions, topic_ids, effects }) => {
      // A node of 0.2.0 names no ids, and refuses this field.
      const committed =
        topic_ids && positions?.map((one, at) => ({ ...one, offset: Number(effects[at].before ?? -1) }));
      return { to: "positions", positions, topic_ids, committed };
    },
  });

/** @param {Api.Group} group */
export const resetOffsets = ({ name, topics }) =>
  openChange({
    title: `Reset the offsets of ${name}`,
    verb: "Reset",
    danger: true,
    values: {
      to: "earliest",
      time: localTime(Date.now() - HOUR_MS)
        .slice(0, 16)
        .replace(" ", "T"),
      number: "",
      topic: topics.length === 1 ? topics[0].topic : "",
      partitions: "",
    },
    fields: (field, { to, topic, time }) => [
      sideBySide(
        field("to", "To", { options: TARGETS }),
        to === "time" && field("time", `Time (${zone(Date.parse(time) || Date.now())})`, { type: "datetime-local" }),
        to === "offset" && field("number", "Offset"),
        to === "shift" && field("number", "Offsets", { placeholder: "-10 goes ten back" }),
      ),
      sideBySide(
        field("topic", "Topic", {
          options: { "": "All topics", ...Object.fromEntries(topics.map((one) => [one.topic, one.topic])) },
        }),
        topic && field("partitions", "Partitions", { placeholder: "all" }),
      ),
    ],
    async plan({ time, number, topic, partitions, ...values }) {
      const to = /** @type {keyof typeof TARGETS} */ (values.to);
      const where = topic ? { topic, partitions: integers(partitions) } : {};
      if (to === "earliest" || to === "latest") return planReset(name, { to, ...where });
      const value = to === "time" ? Date.parse(time) : integer(number);
      return Number.isInteger(value) ? planReset(name, { to, value, ...where }) : null;
    },
  });

/** @type {(group: string, topic: string, partition: number) => void} */
export const skipRecord = (group, topic, partition) =>
  openChange({
    title: `Skip one record for ${group}`,
    verb: "Skip",
    danger: true,
    values: {},
    plan: () => planReset(group, { to: "skip", value: 1, topic, partitions: [partition] }),
  });

/** @param {Api.Group} group */
export const deleteOffsets = ({ name: group, topics }) =>
  openChange({
    title: `Delete offsets of ${group}`,
    verb: "Delete offsets",
    danger: true,
    values: { topic: topics[0].topic },
    fields: (field) => field("topic", "Topic", { options: topics.map((one) => one.topic) }),
    plan: ({ topic }) => planned("DELETE groups/{group}/offsets/{topic}", { group, topic }, undefined),
  });

/** @param {string} group */
export const deleteGroup = (group) =>
  openChange({
    title: `Delete ${group}`,
    verb: "Delete",
    danger: true,
    confirm: group,
    values: {},
    plan: () => planned("DELETE groups/{group}", { group }, undefined, { next: link(["groups"]) }),
  });

// The changes of `ottla nodes`: removals, restarts, balancing and pins.

import { openChange } from "../ui/change.js";
import { integer, planned } from "./plan.js";

/** @param {Api.NodesAction} action */
const plan = (action) => planned("POST nodes", {}, action);

/** @param {string} text */
const names = (text) => text.split(/[\s,]+/).filter(Boolean);

/** @type {(title: string, verb: string, action: Api.NodesAction) => void} */
const withoutFields = (title, verb, action) => openChange({ title, verb, values: {}, plan: () => plan(action) });

export const balanceOn = () =>
  openChange({
    title: "Switch balancing on",
    verb: "Switch on",
    danger: true,
    values: { topics: "" },
    fields: (field) => field("topics", "Topics to pin", { placeholder: "none", help: "Their replicas do not move." }),
    plan: ({ topics }) => plan({ action: "balance_on", topics: names(topics) }),
  });

export const balanceOff = () => withoutFields("Switch balancing off", "Switch off", { action: "balance_off" });

/** @param {"Pin" | "Unpin"} verb */
export const changePins = (verb) =>
  openChange({
    title: `${verb} topics`,
    verb,
    values: { topics: "" },
    fields: (field) => field("topics", "Topics", { help: "Pinned replicas move only when their node is removed." }),
    async plan(values) {
      const topics = names(values.topics);
      return topics.length > 0 ? plan({ action: verb === "Pin" ? "pin" : "unpin", topics }) : null;
    },
  });

/** @param {number} id */
export const removeNode = (id) =>
  openChange({
    title: `Remove node ${id}`,
    verb: "Remove",
    danger: true,
    values: { fewer: "" },
    fields: (field) =>
      field("fewer", "Lower replication factors if too few brokers remain (--fewer-replicas)", { type: "checkbox" }),
    plan: ({ fewer }) => plan({ action: "remove", node_id: id, fewer_replicas: fewer !== "" }),
  });

/** @param {number} id */
export const takeBack = (id) =>
  withoutFields(`Take node ${id} back`, "Take back", { action: "cancel_removal", node_id: id });

/** @param {number} id */
export const checkRestart = (id) =>
  openChange({
    title: `May node ${id} restart?`,
    verb: "Hold",
    values: { minutes: "30" },
    fields: (field) =>
      field("minutes", "Minutes", {
        help: "With a hold, other nodes get a no until you have restarted this one and it is in sync again.",
      }),
    async plan(values) {
      const minutes = integer(values.minutes);
      return minutes ? plan({ action: "hold", node_id: id, minutes }) : null;
    },
  });

/** @param {number} id */
export const releaseHold = (id) =>
  withoutFields(`End the hold of node ${id}`, "End the hold", { action: "release_hold", node_id: id });

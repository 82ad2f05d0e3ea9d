// A picture of how the replicas are spread over the nodes, now and when the planned moves are done.

import {
  balanceOff,
  balanceOn,
  changePins,
  checkRestart,
  releaseHold,
  removeNode,
  takeBack,
} from "../changes/nodes.js";
import { may, reasonOf, useGet } from "../lib/api.js";
import { bytes, count, duration, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { badge, button, joined, notice, quiet, row, section } from "../ui/parts.js";

/** @import { Content } from "../lib/html.js" */

const TONES = /** @type {const} */ ({ away: "warning", dead: "bad", leaving: "warning", removed: "note" });
const LEGEND = { leaders: "leaders", followers: "followers", going: "will leave", coming: "will arrive" };

/** @type {(node: Api.NodeState, most: number) => Content} */
function replicaBar({ replicas, planned_replicas: planned, leaders }, most) {
  const staying = Math.min(replicas, planned);
  const counts = {
    leaders: Math.min(leaders, staying),
    followers: Math.max(0, staying - leaders),
    going: replicas - staying,
    coming: planned - staying,
  };
  const parts = Object.entries(counts).map(
    ([kind, part]) => html`<span class="share ${kind}" style=${{ width: `${(100 * part) / most}%` }} />`,
  );
  const label = `${plural(replicas, "replica")}, ${plural(leaders, "leader")}, ${count(planned)} after the moves`;
  return html`<div class="shares" role="img" aria-label=${label} title=${label}>${parts}</div>`;
}

/** @param {Api.NodeState} node */
function actions({ id, status, hold_left_ms }) {
  /** @type {(label: string, open: (id: number) => void) => Content} */
  const action = (label, open) => button(label, () => open(id), { look: "plain", name: `${label}: node ${id}` });

  if (status === "leaving" || status === "removed") return action("Take back", takeBack);
  return [
    hold_left_ms === null ? action("Check restart", checkRestart) : action("End hold", releaseHold),
    action("Remove", removeNode),
  ];
}

/** @type {(node: Api.NodeState, most: number) => Content} */
function nodeLine(node, most) {
  const { replicas, planned_replicas: planned, disk } = node;
  const name = row(
    html`<strong>Node ${node.id}</strong>`,
    node.rack && quiet(node.rack),
    node.status !== "up" && badge(node.status, TONES[node.status]),
    node.status === "up" && node.is_cordoned && badge("cordoned"),
    node.hold_left_ms !== null && badge(`hold for ${duration(node.hold_left_ms)}`),
  );
  const amounts = [
    `${replicas === planned ? "" : `${count(replicas)} → `}${plural(planned, "replica")}`,
    disk && quiet(`${bytes(disk.used_bytes)} of ${bytes(disk.budget_bytes)}`),
  ];
  return html`
    <li key=${node.id}>
      ${name}${replicaBar(node, most)}<span>${joined(amounts, " · ")}</span>${row(may("alter") && actions(node))}
    </li>`;
}

/** @param {Api.MovePlan} plan */
function progress({ moves_left, moves_running, bytes_left, time_left_ms }) {
  if (moves_left === 0) return "No moves are planned.";
  const time = duration(Math.max(1000, time_left_ms));
  return `${plural(moves_left, "move")} left, ${count(moves_running)} running: ${bytes(bytes_left)}, about ${time}.`;
}

/** @param {Api.Nodes} state */
function picture({ nodes, plan, is_balancing, pinned_partitions: pinned }) {
  const most = Math.max(1, ...nodes.flatMap((node) => [node.replicas, node.planned_replicas]));
  return [
    row(
      is_balancing ? badge("balancing is on", "good") : badge("balancing is off"),
      html`<span>${progress(plan)} ${pinned > 0 && quiet(`${plural(pinned, "partition")} pinned.`)}</span>`,
      html`<span class="grow" />`,
      may("alter") && [
        button("Pin topics", () => changePins("Pin")),
        pinned > 0 && button("Unpin topics", () => changePins("Unpin")),
        is_balancing ? button("Switch balancing off", balanceOff) : button("Switch balancing on", balanceOn),
      ],
    ),
    plan.obstacles.map((obstacle) => notice("warning", "Cannot move.", obstacle)),
    html`<ul class="spread">${nodes.map((node) => nodeLine(node, most))}</ul>`,
    row(Object.entries(LEGEND).map(([kind, text]) => quiet([html`<span class="share ${kind}" />`, " ", text]))),
  ];
}

/** It loads on its own, because it needs the active controller and the rest of the page does not. */
export function Spread() {
  const { data, error } = useGet("nodes");
  if (data?.nodes.length === 1 && !data.is_balancing) return null;

  return section(
    "Spread",
    error ? notice("warning", data ? "This may be old." : "Not known.", reasonOf(error)) : null,
    data ? picture(data) : !error && quiet("Asking the active controller…"),
  );
}

// The picture of the flow: producers, topics and groups in three columns, with a line for each that writes or reads.

import { may, useGet } from "../lib/api.js";
import { bytes, compact, count, plural, rate, words } from "../lib/format.js";
import { html, useState } from "../lib/html.js";
import { link, route } from "../lib/route.js";
import { loaded } from "../ui/loaded.js";
import { empty, filter, heading, quiet, row } from "../ui/parts.js";

/**
 * @typedef {object} Box
 * @property {string} name
 * @property {string} target
 * @property {string} note
 * @property {string} tone
 * @property {{topic: string, perSecond: number, tone: string}[]} lines
 * @property {number} place The row, which may be a fraction.
 */

// These fit `.flow` in data.css. Widths are percentages.
const [HEAD_PX, BOX_PX, ROW_PX] = [28, 48, 62];
const [BOX_WIDTH, GAP_WIDTH] = [24, 14];
const MAX_BOXES = 40;

/** @type {(client: Api.Client) => Box} */
function producerBox({ client_id: id, host, writes, stuck }) {
  const tone = stuck ? "bad" : "";
  const lines = writes.map((write) => ({ topic: write.topic, perSecond: write.records_per_second, tone }));
  const note = `${stuck ? "stuck · " : ""}${rate(lines.reduce((sum, line) => sum + line.perSecond, 0))}${host && ` · ${host}`}`;
  return { name: id || "(no client id)", target: link(["clients"], { q: id }), note, tone, lines, place: 0 };
}

/** @type {(topic: Api.TopicRow) => Box} */
function topicBox({ name, offline, under_replicated: thin, ...topic }) {
  const tone = offline ? "bad" : thin ? "warning" : "";
  const state = {
    bad: `${offline} offline`,
    warning: `${thin} under-replicated`,
    "": plural(topic.partition_count, "partition"),
  };
  const note = `${rate(topic.records_in_per_second)} · ${bytes(Math.max(topic.size_bytes, topic.bucket_bytes))} · ${state[tone]}`;
  return { name, target: link(["topics", name]), note, tone, lines: [], place: 0 };
}

/** @type {(group: Api.GroupRow) => Box} */
function groupBox({ name, stuck, ...group }) {
  const tone = stuck ? "bad" : "";
  const lines = group.topics.map((one) => ({
    topic: one.topic,
    perSecond: one.read_per_second ?? 0,
    tone: one.lag ? tone : "",
  }));
  const state = stuck ? words(group.trend) : rate(group.read_per_second);
  const note = `${state} · lag ${compact(group.lag)} · ${plural(group.member_count, "member")}`;
  return { name, target: link(["groups", name]), note, tone, lines, place: 0 };
}

/**
 * Puts each connector in the place of its own clients, which Kafka Connect names after it.
 * @type {(clients: Box[], connectors: Api.Connector[]) => Box[]}
 */
function withConnectors(clients, connectors) {
  /** @param {Box} client */
  const ownerOf = ({ name }) => (name.match(/^connector-producer-(.*)-\d+$/) ?? name.match(/^connect-(.*)$/))?.[1];
  const boxes = connectors.map(({ name, failed, state, topics = [] }) => {
    const own = clients.filter((client) => ownerOf(client) === name);
    const tone = failed || own.some((client) => client.tone) ? "bad" : "";
    const rates = new Map(topics.map((topic) => [topic, 0]));
    for (const { topic, perSecond } of own.flatMap((client) => client.lines)) {
      rates.set(topic, (rates.get(topic) ?? 0) + perSecond);
    }

    const lines = [...rates].map(([topic, perSecond]) => ({ topic, perSecond, tone }));
    const note = `connector · ${failed ? "failed" : words(state)}${own.length === 1 ? ` · ${own[0].note}` : ""}`;
    return { name, target: link(["connectors", name]), note, tone, lines, place: 0 };
  });
  return [...boxes, ...clients.filter((client) => !boxes.some((box) => box.name === ownerOf(client)))];
}

/**
 * Puts each box as near to its neighbours as the others allow. So few lines cross.
 * @type {(boxes: Box[], neighbours: (box: Box) => Box[], rows: number) => void}
 */
function align(boxes, neighbours, rows) {
  for (const box of boxes) {
    const near = neighbours(box);
    box.place = near.length > 0 ? near.reduce((sum, other) => sum + other.place, 0) / near.length : rows;
  }
  boxes.sort((a, b) => a.place - b.place);
  boxes.forEach((box, at) => {
    box.place = Math.min(Math.max(box.place, at > 0 ? boxes[at - 1].place + 1 : 0), rows - boxes.length + at);
  });
}

/** @param {Api.Flow} flow */
function layOut(flow) {
  const sinks = flow.connectors.filter((one) => one.kind === "sink");
  const sources = flow.connectors.filter((one) => one.kind !== "sink");
  const columns = [
    withConnectors(flow.producers.map(producerBox), sources),
    flow.topics.map(topicBox),
    withConnectors(flow.groups.map(groupBox), sinks),
  ];
  // Only names and lines decide, so the boxes stay where they are when the rates change.
  const [producers, topics, groups] = columns.map((boxes) => boxes.sort((a, b) => a.name.localeCompare(b.name)));
  const rows = Math.max(...columns.map((boxes) => boxes.length));
  const byName = new Map(topics.map((topic, place) => [topic.name, Object.assign(topic, { place })]));
  const lines = [...producers, ...groups].flatMap((client) =>
    client.lines.flatMap((line) => {
      const topic = byName.get(line.topic);
      return topic ? [{ ...line, topic, client, writes: producers.includes(client) }] : [];
    }),
  );
  /** @param {Box} box */
  const neighbours = (box) =>
    lines.flatMap(({ topic, client }) => (box === topic ? client : box === client ? topic : []));
  for (const boxes of [producers, groups, topics, producers, groups, topics, producers, groups])
    align(boxes, neighbours, rows);
  return { columns, lines, rows };
}

/** @param {{flow: Api.Flow}} props */
function Picture({ flow }) {
  const [pointed, setPointed] = useState("");
  const { columns, lines, rows } = layOut(flow);
  const heightPx = HEAD_PX + rows * ROW_PX;
  const fastest = Math.max(1, ...lines.map((line) => line.perSecond));
  /** @param {Box} box */
  const topPx = (box) => Math.round(HEAD_PX + box.place * ROW_PX);
  const curves = lines.map(({ topic, client, writes, perSecond, tone }) => {
    const [from, to] = (writes ? [client, topic] : [topic, client]).map((box) => topPx(box) + BOX_PX / 2);
    const x = writes ? BOX_WIDTH : 2 * BOX_WIDTH + GAP_WIDTH;
    const isAside = pointed && pointed !== topic.target && pointed !== client.target;
    return html`<path class="${tone} ${perSecond > 0 ? "" : "idle"} ${isAside ? "aside" : ""}"
      stroke-width=${1.5 + 12 * Math.sqrt(perSecond / fastest)}
      d="M${x} ${from}c${GAP_WIDTH / 2} 0 ${GAP_WIDTH / 2} ${to - from} ${GAP_WIDTH} ${to - from}" />`;
  });
  /** @param {Box} box */
  const drawn = (box) => {
    const [enter, leave] = [() => setPointed(box.target), () => setPointed("")];
    const title = box.lines.map((line) => `${line.topic}: ${rate(line.perSecond)}`).join("\n");
    return html`
      <a data-row class=${box.tone} href=${box.target} style=${{ top: `${topPx(box)}px` }} title=${title || box.name}
        onPointerEnter=${enter} onFocus=${enter} onPointerLeave=${leave} onBlur=${leave}>
        <strong>${box.name}</strong><small>${box.note}</small>
      </a>`;
  };
  const titles = [may("describe") ? "Producers" : "Producers (not allowed)", "Topics", "Groups"];
  return html`
    <div class="flow" style=${{ height: `${heightPx}px` }}>
      <svg viewBox="0 0 100 ${heightPx}" preserveAspectRatio="none" aria-hidden="true">${curves}</svg>
      ${columns.map((boxes, at) => html`<section><h2>${titles[at]}</h2>${boxes.map(drawn)}</section>`)}
    </div>`;
}

export function Flow() {
  const { q } = route.get().query;
  return [
    heading("Flow"),
    row(filter("Filter the flow"), quiet("Wider lines carry more records. Dashed ones carry none.")),
    loaded(useGet("flow", { filter: q?.trim(), limit: MAX_BOXES }), (flow) => [
      flow.topics.length + flow.connectors.length > 0
        ? html`<${Picture} flow=${flow} />`
        : empty(
            q
              ? `Nothing matches "${q}".`
              : "Nothing flows. A topic appears here when a client writes or a group reads.",
          ),
      flow.left_out > 0 && quiet(`${count(flow.left_out)} quieter ones are left out. The filter finds them.`),
    ]),
  ];
}

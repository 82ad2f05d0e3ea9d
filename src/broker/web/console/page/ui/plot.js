// A small plot over time. Its figures are those under the pointer, or the newest.

import { duration, localTime } from "../lib/format.js";
import { html, useState } from "../lib/html.js";

/**
 * @typedef {object} Options
 * @property {string} title
 * @property {number[]} timesMs Ascending.
 * @property {Record<string, (number | null | undefined)[]>} series One or two, with a value or a gap for each time.
 * @property {(value: number | null | undefined) => string} format
 */

/** @param {Options[]} all */
export const plots = (...all) =>
  html`<div class="plots">${all.map((options) => html`<${Plot} ...${options} />`)}</div>`;

/**
 * A round number for the top of the scale.
 * @param {number} largest
 */
function ceiling(largest) {
  if (largest <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(largest));
  return power * ([1, 1.5, 2, 3, 4, 6, 8].find((step) => step * power >= largest) ?? 10);
}

/**
 * The curve and the area below it, in a box of 100 by 100. Nothing is drawn across a gap.
 * @type {(xs: number[], values: Options["series"][string], top: number) => {curve: string, area: string}}
 */
function shapes(xs, values, top) {
  let [curve, area] = ["", ""];
  values.forEach((value, at) => {
    if (value == null) return;
    const point = `${xs[at]} ${100 - (100 * value) / top}`;
    const begins = values[at - 1] == null;
    curve += begins ? `M${point}m-.5 0h.5` : `L${point}`;
    area += `${begins ? `M${xs[at]} 100` : ""}L${point}${values[at + 1] == null ? "V100z" : ""}`;
  });
  return { curve, area };
}

/** @param {Options} options */
function Plot({ title, timesMs, series, format }) {
  const [pointed, setPointed] = useState(-1);
  const endMs = timesMs.at(-1) ?? 0;
  const spanMs = Math.max(60_000, endMs - (timesMs[0] ?? 0));
  const xs = timesMs.map((timeMs) => 100 - (100 * (endMs - timeMs)) / spanMs);
  const largest = Math.max(0, ...Object.values(series).flatMap((values) => values.map((value) => value ?? 0)));
  const top = ceiling(largest);
  /** @param {PointerEvent & {currentTarget: Element}} event */
  const point = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    const distances = xs.map((x) => Math.abs(x - (100 * (event.clientX - box.left)) / box.width));
    setPointed(distances.indexOf(Math.min(...distances)));
  };
  const legend = Object.entries(series).map(
    ([name, values], at) =>
      html`<span><strong>${format(values.at(pointed))}</strong> <span class="series-${at}">${name}</span></span>`,
  );
  const drawings = Object.values(series).map((values, at) => {
    const { curve, area } = shapes(xs, values, top);
    return html`<g class="series-${at}"><path class="area" d=${area} /><path class="curve" d=${curve} /></g>`;
  });
  return html`
    <div class="plot">
      <h2>${title}${pointed in xs && ` at ${localTime(timesMs[pointed]).slice(11, 19)}`}</h2>
      <div class="row">${legend}<span class="axis scale">${largest > 0 && format(top)}</span></div>
      <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" onPointerMove=${point}
        onPointerLeave=${() => setPointed(-1)} aria-label="${title}: at most ${format(largest)} in ${duration(spanMs)}">
        <path class="grid" d="M0 0h100M0 50h100M0 100h100" />
        ${drawings}
        ${pointed in xs && html`<path class="pointer" d="M${xs[pointed]} 0v100" />`}
      </svg>
      <div class="axis"><span>${duration(spanMs)} ago</span><span>now</span></div>
    </div>`;
}

/**
 * A plot of a broker's history, from the first time that has a value.
 * @param {Api.History} history
 * @param {string} title
 * @param {Options["format"]} format
 * @param {Record<string, string>} names The label of each series, and its name in the history.
 * @returns {Options}
 */
export function fromHistory({ start_ms, step_ms, series }, title, format, names) {
  const all = Object.values(series);
  const hasValue = (all[0] ?? []).map((_, at) => all.some((values) => values[at] != null));
  const steps = [...hasValue.keys()].slice(Math.max(0, hasValue.indexOf(true)), hasValue.lastIndexOf(true) + 1);
  const chosen = Object.entries(names).map(([label, name]) => [label, steps.map((at) => series[name]?.[at])]);
  return { title, format, timesMs: steps.map((at) => start_ms + at * step_ms), series: Object.fromEntries(chosen) };
}

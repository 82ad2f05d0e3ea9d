// Shows an answer together with what is wrong with it: it is old, refused, or lacks a node.

import { Refusal, reasonOf } from "../lib/api.js";
import { html } from "../lib/html.js";
import { link } from "../lib/route.js";
import { notice, sentence } from "./parts.js";

/** @import { Content } from "../lib/html.js" */

/** @type {Record<number, string>} */
const TITLES = { 400: "Not understood.", 403: "Not allowed.", 404: "Not found." };
const TONES = /** @type {const} */ ({ error: "bad", warning: "warning", info: "note" });
const OPEN_FINDINGS = 4;

/** @type {(error: unknown, more?: Content) => Content} */
export function failure(error, more) {
  const title = error instanceof Refusal ? TITLES[error.status] : "No connection.";
  return notice("bad", title ?? "That failed.", [sentence(reasonOf(error)), " ", more]);
}

/** @type {<T extends object>(state: import("../lib/api.js").Loaded<T>, show: (data: T) => Content) => Content} */
export function loaded({ data, error }, show) {
  const { missing_nodes: missing = [] } = /** @type {{missing_nodes?: Api.MissingNode[]}} */ (data ?? {});
  return [
    error ? failure(error, data && "What you see may be old.") : null,
    missing.length > 0 && notice("warning", "Incomplete.", missing.map((node) => node.sentence).join("; ")),
    data ? show(data) : !error && html`<p class="loading" aria-busy="true">Loading…</p>`,
  ];
}

/** @param {Api.Finding} finding */
function subjectOf({ about, name }) {
  const [label, target] = {
    node: ["Node", link(["brokers"])],
    topic: ["Topic", link(["topics", name], { tab: "partitions" })],
    group: ["Group", link(["groups", name])],
    client: ["Client", link(["clients"], { q: name })],
  }[about];
  return html`<a href=${target}>${label} ${name}</a>`;
}

/** @type {(all: Api.Finding[], options?: {linked?: boolean}) => Content} */
export function findings(all, { linked = true } = {}) {
  const levels = Object.keys(TONES);
  const worstFirst = all.toSorted((a, b) => levels.indexOf(a.level) - levels.indexOf(b.level));
  const notices = worstFirst.map((finding) =>
    notice(TONES[finding.level], linked && [subjectOf(finding), " · "], [
      sentence(finding.sentence),
      finding.advice && html`<p class="quiet">${sentence(finding.advice)}</p>`,
    ]),
  );
  const rest = notices.splice(OPEN_FINDINGS);
  const more = html`<details><summary>${rest.length} more</summary><div class="stack">${rest}</div></details>`;
  return (
    all.length > 0 &&
    html`
    <div class="stack">
      ${notices}
      ${rest.length > 0 && more}
    </div>`
  );
}

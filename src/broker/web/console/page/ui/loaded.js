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

/** @type {(finding: Api.Finding, node?: number) => boolean} */
const isAbsence = ({ what, name }, node) => ["node_down", "node_missing"].includes(what) && name === `${node}`;

/** @type {(error: unknown, more?: Content) => Content} */
export function failure(error, more) {
  const title = error instanceof Refusal ? TITLES[error.status] : "No connection.";
  return notice("bad", title ?? "That failed.", [sentence(reasonOf(error)), " ", more]);
}

/** @type {<T extends object>(state: import("../lib/api.js").Loaded<T>, show: (data: T) => Content) => Content} */
export function loaded({ data, error }, show) {
  const answer = /** @type {{missing_nodes?: Api.MissingNode[], findings?: Api.Finding[]}} */ (data ?? {});
  const missing = (answer.missing_nodes ?? []).filter(
    (node) => !answer.findings?.some((one) => isAbsence(one, node.node_id)),
  );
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
    connector: [name ? "Connector" : "Connectors", link(["connectors", name])],
  }[about];
  return html`<a href=${target}>${label} ${name}</a>`;
}

/** @type {(cause: Api.Finding, all: Api.Finding[]) => Content} */
function consequences(cause, all) {
  const own = all.filter((finding) => isAbsence(cause, finding.caused_by_node));
  const lines = own.map((finding) => html`<p>${subjectOf(finding)} · ${sentence(finding.sentence)}</p>`);
  const worst = own.some((finding) => finding.level === "error") ? "offline" : "under-replicated";
  return own.length > 0 && html`<details><summary>So some partitions are ${worst}</summary>${lines}</details>`;
}

/** @type {(all: Api.Finding[], options?: {linked?: boolean}) => Content} */
export function findings(all, { linked = true } = {}) {
  const levels = Object.keys(TONES);
  const causes = all.filter((finding) => !all.some((other) => isAbsence(other, finding.caused_by_node)));
  const worstFirst = causes.toSorted((a, b) => levels.indexOf(a.level) - levels.indexOf(b.level));
  const notices = worstFirst.map((finding) =>
    notice(TONES[finding.level], linked && [subjectOf(finding), " · "], [
      sentence(finding.sentence),
      finding.advice && html`<p class="quiet">${sentence(finding.advice)}</p>`,
      consequences(finding, all),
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

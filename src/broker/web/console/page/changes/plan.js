// Makes the plan of a change from the broker's dry run.

import { request, urlOf } from "../lib/api.js";
import { quoted, UNKNOWN } from "../lib/format.js";
import { html } from "../lib/html.js";
import { go } from "../lib/route.js";
import { isJson } from "../lib/text.js";
import { coloured } from "../ui/code.js";
import { facts, notice, quiet } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @import { Plan } from "../ui/change.js" */

/** @param {Api.Data | null} data */
const asRead = (data) =>
  data !== null && [
    data.message && quiet(`${data.message} `),
    html`<code>${isJson(data) ? coloured(data.text) : data.text}${data.cut && "…"}</code>`,
    data.failures?.map(({ format, why }) => notice("warning", `Not readable as ${format}.`, why)),
  ];

/** @param {Api.ReadBack} record */
const readBack = ({ key, value }) => [
  quiet("A consumer will read:"),
  facts([
    ["Key", asRead(key)],
    ["Value", asRead(value) || "null"],
  ]),
];

/**
 * The broker knows only its own address. Behind a proxy, curl needs that of this page.
 * @param {string} lines
 */
const withPageAddress = (lines) =>
  lines.replace(
    /^(curl(?: --user (?:'[^']*'|[^\s']+))?) '?https?:\/\/[^/\s]+\/(api\/[^\s']+)'?/gm,
    (_, start, path) => `${start} ${quoted(new URL(path, location.href).href)}`,
  );

/** @param {Api.Change} change */
const previewOf = ({ summary, blocked, warnings, effects, read_back: records }) => [
  blocked ? notice("warning", "Not possible now.", blocked) : notice("note", "Preview.", summary),
  warnings.map((warning) => notice("warning", null, warning)),
  records?.map(readBack),
  effects.length > 0 &&
    table({
      label: "Preview",
      rows: effects,
      columns: [
        { title: "What", cell: (effect) => effect.what },
        effects.some((effect) => effect.before !== null) && {
          title: "Before",
          cell: (effect) => effect.before ?? UNKNOWN,
          look: "wrapped",
        },
        effects.some((effect) => effect.after !== null) && {
          title: "After",
          cell: (effect) => html`<strong>${effect.after ?? UNKNOWN}</strong>`,
          look: "wrapped",
        },
        effects.some((effect) => effect.note) && { title: "Note", cell: (effect) => quiet(effect.note) },
      ],
    }),
];

/**
 * @template {keyof Api.Bodies} Call
 * @param {Call} call A method and a route.
 * @param {import("../lib/route.js").Query} values
 * @param {Api.Bodies[Call]} body
 * @param {{next?: string, exactly?: (dryRun: Api.Change) => Api.Bodies[Call]}} options
 *   `next` is the view that follows. `exactly` makes the real body, where the same one could do more than was shown.
 * @returns {Promise<Plan>}
 */
export async function planned(call, values, body, { next, exactly } = {}) {
  const [method, route] = /** @type {[string, Api.Route]} */ (call.split(" "));
  /** @type {Api.Change} */
  const dryRun = await request(method, urlOf(route, { ...values, dry_run: true }), body);
  const apply = async () => {
    // With the id, the broker refuses a topic that was deleted and created again since the preview.
    const id = values.topic ? dryRun.topic_ids?.[`${values.topic}`] : undefined;
    /** @type {Api.Change} */
    const done = await request(method, urlOf(route, { ...values, topic_id: id }), exactly?.(dryRun) ?? body);
    if (next) go(next);
    return `Done: ${done.summary}`;
  };
  return planOf(dryRun, apply);
}

/** @type {(dryRun: Api.Change, apply: Plan["apply"]) => Plan} */
export const planOf = (dryRun, apply) => ({
  preview: previewOf(dryRun),
  command: withPageAddress(dryRun.command),
  apply: dryRun.blocked ? undefined : apply,
  isBlocked: Boolean(dryRun.blocked),
  isDangerous: dryRun.dangerous,
});

/**
 * The number in a field, if it has one. A typing error must not pass for an empty field, which often means "all".
 * @param {string} text
 */
export function integer(text) {
  if (!text.trim()) return undefined;
  if (!/^[-+]?\d{1,15}$/.test(text.trim())) throw new Error(`"${text}" is not a whole number.`);
  return Number(text);
}

/** @type {(text: string) => number[] | undefined} */
export function integers(text) {
  if (!text.trim()) return undefined;
  const all = text.split(/[\s,]+/).flatMap((part) => integer(part) ?? []);
  if (all.length === 0) throw new Error(`"${text}" has no number.`);
  return all;
}

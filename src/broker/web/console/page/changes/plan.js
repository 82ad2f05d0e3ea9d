// Makes the plan of a change from the broker's dry run.

import { request, urlOf } from "../lib/api.js";
import { UNKNOWN } from "../lib/format.js";
import { html } from "../lib/html.js";
import { go } from "../lib/route.js";
import { notice, quiet } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @param {Api.Change} change */
const previewOf = ({ summary, blocked, warnings, effects }) => [
  blocked ? notice("warning", "Not possible now.", blocked) : notice("note", "Preview.", summary),
  warnings.map((warning) => notice("warning", null, warning)),
  effects.length > 0 &&
    table({
      label: "Preview",
      rows: effects,
      columns: [
        { title: "What", cell: (effect) => effect.what },
        effects.some((effect) => effect.before !== null) && {
          title: "Before",
          cell: (effect) => effect.before ?? UNKNOWN,
        },
        effects.some((effect) => effect.after !== null) && {
          title: "After",
          cell: (effect) => html`<strong>${effect.after ?? UNKNOWN}</strong>`,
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
 * @returns {Promise<import("../ui/change.js").Plan>}
 */
export async function planned(call, values, body, { next, exactly } = {}) {
  const [method, route] = /** @type {[string, Api.Route]} */ (call.split(" "));
  /** @type {Api.Change} */
  const dryRun = await request(method, urlOf(route, { ...values, dry_run: true }), body);
  const apply = async () => {
    /** @type {Api.Change} */
    const done = await request(method, urlOf(route, values), exactly?.(dryRun) ?? body);
    if (next) go(next);
    return `Done: ${done.summary}`;
  };
  return {
    preview: previewOf(dryRun),
    command: dryRun.command,
    apply: dryRun.blocked ? undefined : apply,
    isBlocked: Boolean(dryRun.blocked),
  };
}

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

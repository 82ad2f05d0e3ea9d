// What stands around the search line: how it was understood, the picker for times, and the choice of columns.

import { localTime, zone } from "../lib/format.js";
import { html } from "../lib/html.js";
import { go, here, route } from "../lib/route.js";
import { tokens } from "../lib/text.js";
import { forPicker, withTimes } from "../lib/times.js";
import { sideBySide, useFields } from "../ui/change.js";
import { closeDialog, openDialog } from "../ui/dialog.js";
import { button, joined, quiet, row } from "../ui/parts.js";

/** @import { Content } from "../lib/html.js" */

const PERIODS = {
  "Last 15 minutes": ["15m", ""],
  "Last hour": ["1h", ""],
  Today: ["today", ""],
  Yesterday: ["yesterday", "yesterday"],
  "Any time": ["", ""],
};
const MAX_SUGGESTIONS = 24;

/** @type {[RegExp, string][]} Habits from other search tools, which are plain text here. */
const HINTS = [
  [/"\w+"\s*:/, "A piece of JSON must match with its spaces. Write a field as .status=FAILED."],
  [/(^|\s)\/\S+\/(\s|$)/, "There are no regular expressions: a text matches any part."],
  [/\s(or|and|not|in)\s|\w\|\w/, "Write OR, AND and NOT in capitals, with spaces around them."],
  [/(?<!\[)\*|%\w+%|\slike\s/i, "There are no wildcards: a text, and .field:text, match any part."],
  [/(^|\s)'|[“”„]/, 'Put several words in plain double quotes: "not found".'],
  [/(^|\s)headers\./, "Write a header as header.NAME=text."],
  [/(^|\s)\w+(:\s|\s[=<>!])|<>/, "Write a field as .status=FAILED or .status!=FAILED."],
  [/(^|\s)\.[\w.]+=/, "= compares a whole field. Use : for a part, and .list[]= for an item."],
];

/** Why a line may have found nothing, with a space before it. */
export function hintFor(line = "") {
  const hint = HINTS.find(([habit]) => habit.test(line));
  return hint ? ` ${hint[1]}` : "";
}

/** @param {Api.Understood} understood */
export function meaning({ terms, from_ms: fromMs, to_ms: toMs }) {
  /** @type {(word: string, timeMs: number | null) => string[]} */
  const limit = (word, timeMs) =>
    timeMs === null ? [] : [`${word} ${localTime(timeMs).slice(0, 19)} ${zone(timeMs)}`];
  const all = [...terms, ...limit("from", fromMs), ...limit("to", toMs)];
  const marked = all.map((term) => html`<span class="term">${term}</span>`);
  return all.length > 0 && html`<p class="quiet understood">Understood as: ${joined(marked, " and ")}</p>`;
}

/** @param {import("../lib/route.js").Query} query */
function choose(query) {
  closeDialog();
  go(here(query));
}

/** @type {(apply: () => void, ...content: Content[]) => Content} */
function form(apply, ...content) {
  /** @param {Event} event */
  const onSubmit = (event) => {
    event.preventDefault();
    apply();
  };
  return html`
    <form class="stack" onSubmit=${onSubmit}>
      ${content}
      <div class="row buttons">${button("Cancel", closeDialog)}<button class="primary">Apply</button></div>
    </form>`;
}

/** @param {{understood?: Api.Understood}} props */
function Times({ understood }) {
  const { values, field } = useFields({ from: forPicker(understood?.from_ms), to: forPicker(understood?.to_ms) });
  const set = (from = "", to = "") => choose({ q: withTimes(route.get().query.q ?? "", from, to), record: null });
  return form(
    () => set(values.from, values.to),
    sideBySide(field("from", "From", { type: "datetime-local" }), field("to", "To", { type: "datetime-local" })),
    row(Object.entries(PERIODS).map(([label, [from, to]]) => button(label, () => set(from, to)))),
    quiet(`Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}, as in the list.`),
  );
}

/** @param {Api.Understood} [understood] */
export const pickTimes = (understood) => openDialog("Search by time", html`<${Times} understood=${understood} />`);

export const chosenColumns = (text = route.get().query.columns ?? "") =>
  text
    .split(",")
    .map((name) => name.trim())
    .filter(Boolean);

/**
 * The paths of the plain values in JSON, or in its beginning.
 * @param {string} json
 */
function pathsIn(json) {
  const all = tokens(json).filter((token) => token.trim());
  /** @type {string[]} */
  const steps = [];
  return all.flatMap((token, at) => {
    if (token === "{" || token === "[") steps.push(token === "[" ? "[]" : "");
    else if (token === "}" || token === "]") steps.pop();
    else if (all[at + 1] === ":") steps[steps.length - 1] = `.${token.slice(1, -1)}`;
    else if (all[at - 1] === ":") return steps.join("");
    return [];
  });
}

/** @param {{records: Api.Record[]}} props */
function Columns({ records }) {
  const { values, field, setValues } = useFields({ names: chosenColumns().join(", ") });
  const chosen = chosenColumns(values.names);
  const found = records.flatMap(({ value }) => pathsIn(value?.summary ?? value?.text ?? ""));
  const suggested = [...new Set(found)].filter((path) => /^(\.[\w-]+(\[\])*)+$/.test(path)).slice(0, MAX_SUGGESTIONS);

  /** @param {string} path */
  const suggestion = (path) => {
    const pressed = chosen.includes(path);
    const next = pressed ? chosen.filter((other) => other !== path) : [...chosen, path];
    return button(path, () => setValues({ names: next.join(", ") }), { pressed });
  };
  return form(
    () => choose({ columns: chosen.join(",") }),
    field("names", "Fields", { placeholder: ".status, .customer.name, key.id, header.type" }),
    row(suggested.map(suggestion)),
  );
}

/** @param {Api.Record[]} records */
export const pickColumns = (records) => openDialog("Fields as columns", html`<${Columns} records=${records} />`);

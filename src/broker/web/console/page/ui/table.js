// A table with sorting and pages. The browser does both, unless the broker has done them.

import { count, UNKNOWN } from "../lib/format.js";
import { html, useState } from "../lib/html.js";
import { route, setQuery } from "../lib/route.js";
import { button, empty, quiet, row } from "./parts.js";

/** @import { Content } from "../lib/html.js" */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => string | number | null | undefined} [value] What the browser sorts by.
 * @property {(row: Row) => Content} [cell] What is shown, if not the value.
 * @property {string} [sort] The name by which the broker sorts.
 * @property {string} [look] Classes: `number`, `mono`, `short`, `whole`, `prose`, `wrapped`,
 *   `fill` for the width that is left,
 *   and `minor` for what phones leave out.
 */

/**
 * @template Row
 * @typedef {object} Options
 * @property {string} label
 * @property {Row[]} rows
 * @property {(Column<Row> | false)[]} columns
 * @property {Content} [none] Why there is no row.
 * @property {(row: Row) => string | number} [id] Keeps the cursor on its row when rows move.
 * @property {number} [total] Says that `rows` is one sorted page of so many rows.
 * @property {boolean} [main] Order and page are parameters of the address. One table of a view can have this.
 * @property {number} [pageRows]
 */

const PAGE_ROWS = 100;
const NAMES = new Intl.Collator("en", { numeric: true });

/** @type {<Row>(options: Options<Row>) => Content} */
export const table = (options) => html`<${Table} ...${options} />`;

/**
 * A column of figures. Zeros step back, so that the rest stands out.
 * @template Row
 * @param {string} title
 * @param {(row: Row) => number | null | undefined} value
 * @param {(value: number) => Content} format
 * @param {string} [sort]
 * @returns {Column<Row>}
 */
export function numbers(title, value, format = count, sort = undefined) {
  /** @param {Row} item */
  const cell = (item) => {
    const figure = value(item);
    return figure ? format(figure) : quiet(figure === 0 ? "0" : UNKNOWN);
  };
  return { title, value, cell, sort, look: "number" };
}

/** @type {(a: unknown, b: unknown) => number} */
const compare = (a, b) =>
  typeof a === "string" || typeof b === "string"
    ? NAMES.compare(`${a ?? ""}`, `${b ?? ""}`)
    : Number(a ?? -1) - Number(b ?? -1);

/** @param {MouseEvent} event */
function openRow({ target }) {
  if (!(target instanceof Element) || target.closest("a, button, summary") || getSelection()?.toString()) return;
  const opener = target.closest("tr")?.querySelector("[data-row]");
  if (!(opener instanceof HTMLElement)) return;
  opener.focus();
  opener.click();
}

/** @param {Options<unknown>} options */
function Table({ label, rows, columns: offered, none, id, total, main, pageRows = PAGE_ROWS }) {
  const [own, setOwn] = useState(/** @type {import("../lib/route.js").Query} */ ({}));
  const state = main ? route.get().query : own;
  /** @type {typeof setQuery} */
  const change = main ? setQuery : (next) => setOwn({ ...own, ...next });
  const length = total ?? rows.length;
  if (length === 0) return empty(main && state.q ? `Nothing matches "${state.q}".` : (none ?? "None."));

  const columns = offered.filter((column) => column !== false);
  /** @param {Column<unknown>} column */
  const sortName = (column) => (total === undefined ? column.value && column.title.toLowerCase() : column.sort);
  const sorted = columns.find((column) => state.sort && sortName(column) === state.sort);
  const asked = Math.max(0, Number(state.page) || 0);
  const page = total === undefined ? Math.min(asked, Math.ceil(length / pageRows) - 1) : asked;
  const [start, end] = [page * pageRows, Math.min(length, (page + 1) * pageRows)];
  /** @type {(a: unknown, b: unknown) => number} */
  const order = (a, b) => (state.down ? -1 : 1) * compare(sorted?.value?.(a), sorted?.value?.(b));
  const shown = total === undefined ? rows.toSorted(order).slice(start, end) : rows;

  const heads = columns.map((column) => {
    const [sort, isNumber] = [sortName(column), column.look?.includes("number")];
    const direction = column === sorted ? (state.down ? "descending" : "ascending") : null;
    const title = column.title + (direction ? (state.down ? " ↓" : " ↑") : "");
    const choose = () => change({ sort, down: direction ? !state.down : isNumber, page: null });
    return html`
      <th scope="col" class=${column.look?.replace("mono", "")} aria-sort=${direction}>
        ${sort ? button(title, choose, { look: "plain" }) : title || html`<span class="unseen">Actions</span>`}
      </th>`;
  });
  const lines = shown.map(
    (item, at) => html`
    <tr key=${id?.(item) ?? at}>
      ${columns.map(({ look, cell, value }) => html`<td class=${look}>${(cell ?? value)?.(item)}</td>`)}
    </tr>`,
  );
  const pager = row(
    html`<span class="quiet grow">${count(start + 1)} to ${count(end)} of ${count(length)}</span>`,
    page > 0 && button("Previous", () => change({ page: page - 1 || null }), { key: main ? "," : undefined }),
    end < length && button("Next", () => change({ page: page + 1 }), { key: main ? "." : undefined }),
  );
  return html`
    <div class="table" role="group" aria-label=${label} tabindex="0">
      <table><thead><tr>${heads}</tr></thead><tbody onClick=${openRow}>${lines}</tbody></table>
    </div>
    ${(length > pageRows || page > 0) && pager}`;
}

/** The parameters that ask the broker for the rows of the view's main table. */
export function pageQuery() {
  const { q, sort, down, page } = route.get().query;
  return {
    filter: q?.trim(),
    sort: sort && `${down ? "-" : ""}${sort}`,
    skip: Number(page) * PAGE_ROWS,
    limit: PAGE_ROWS,
  };
}

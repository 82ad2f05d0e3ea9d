// The small parts of which views are made. They are functions, so that the type checker sees their arguments.

import { age, localTime, UNKNOWN } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link, route, setQuery } from "../lib/route.js";
import { icon } from "./icons.js";

/** @import { Content } from "../lib/html.js" */
/** @typedef {"good" | "note" | "warning" | "bad"} Tone */

/** @type {(text: Content, tone?: Tone) => Content} */
export const badge = (text, tone = "note") => html`<span class="badge ${tone}">${text}</span>`;

/** @type {(text: Content) => Content} */
export const quiet = (text) => html`<span class="quiet">${text}</span>`;

/** @type {(text: Content) => Content} */
export const empty = (text) => html`<p class="empty">${text}</p>`;

/**
 * The broker words its messages for logs and terminals. This gives one a capital, a full stop, and code as code.
 * @type {(text: string) => Content}
 */
export function sentence(text) {
  const whole = text.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()).replace(/[^.?!]$/, "$&.");
  return whole.split(/`([^`]+)`/).map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));
}

/** @type {(tone: Tone, title: Content, text?: Content) => Content} */
export const notice = (tone, title, text) => html`
  <div class="notice ${tone}" role=${tone === "bad" ? "alert" : null}>
    ${icon(tone)}<div class="grow"><strong>${title}</strong> ${typeof text === "string" ? sentence(text) : text}</div>
  </div>`;

/** @type {(title: string, ...content: Content[]) => Content} */
export const section = (title, ...content) => html`<section class="stack"><h2>${title}</h2>${content}</section>`;

/** @type {(...content: Content[]) => Content} */
export const row = (...content) => html`<div class="row">${content}</div>`;

/** @type {(items: Content[], separator?: string) => Content} */
export const joined = (items, separator = ", ") => items.filter(Boolean).map((item, at) => [at > 0 && separator, item]);

/** @type {(view: string, name: string) => Content} */
export const linkTo = (view, name) => html`<a href=${link([view, name])}>${name}</a>`;

/**
 * The link that `j` and `k` reach, and that a click on its table row follows.
 * @type {(target: string, text: Content) => Content}
 */
export const rowLink = (target, text) => html`<a data-row href=${target}>${text}</a>`;

/**
 * @param {string} label
 * @param {() => void} action
 * @param {{key?: string, look?: "primary" | "plain", pressed?: boolean, name?: string, row?: boolean}} options
 *   `name` is for screen readers, where many buttons have one label. `row` is as in `rowLink`.
 */
export const button = (label, action, { key, look, pressed, name, row } = {}) => html`
  <button type="button" class=${look} data-key=${key} data-label=${label} data-row=${row} aria-label=${name}
    aria-pressed=${pressed} onClick=${() => action()}>
    ${label}${key && html`<kbd aria-hidden="true">${key}</kbd>`}
  </button>`;

/** @type {(title: string, more?: {parent?: string, beside?: Content, actions?: Content}) => Content} */
export const heading = (title, { parent, beside, actions } = {}) => html`
  <div class="row heading">
    <div class="row">
      ${parent && html`<a class="parent" href=${link([parent.toLowerCase()])}>${parent} /</a>`}
      <h1>${title}</h1>
      ${beside}
    </div>
    ${actions && row(actions)}
  </div>`;

/**
 * Tabs, and the content of the one that the address names. The digits are their keys.
 * @param {Record<string, () => Content>} contents
 */
export function tabs(contents) {
  const { path, query } = route.get();
  const names = Object.keys(contents);
  const open = names.find((name) => name.toLowerCase() === query.tab) ?? names[0];
  const links = names.map(
    (name, at) => html`
    <a href=${link(path, { tab: at > 0 && name.toLowerCase() })} data-key=${at + 1}
      aria-current=${name === open ? "page" : null}>${name}</a>`,
  );
  return html`
    <nav class="tabs" aria-label="Tabs">${links}</nav>
    <div class="stack" key=${open}>${contents[open]()}</div>`;
}

/** @param {Record<string, Content>} values Those that are `false` are left out. */
export function figures(values) {
  const shown = Object.entries(values).filter(([, value]) => value !== false);
  return html`
    <dl class="figures">${shown.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/** @param {[Content, Content][]} values Those that are `false` are left out. */
export function facts(values) {
  const shown = values.filter(([, value]) => value !== false);
  return html`<dl class="facts">${shown.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`;
}

/** @type {(part: number, whole: number, tone?: Tone) => Content} */
export const bar = (part, whole, tone = "note") =>
  html`<span class="bar ${tone}"><span style=${{ width: `${whole > 0 ? (100 * part) / whole : 0}%` }} /></span>`;

/** @type {(timeMs: number | null | undefined, format?: (timeMs: number) => string) => Content} */
export function time(timeMs, format = localTime) {
  if (timeMs == null || timeMs < 0) return quiet(UNKNOWN);
  return html`<time title="${new Date(timeMs).toJSON() ?? timeMs}, ${age(timeMs)}">${format(timeMs)}</time>`;
}

/**
 * The field that `/` reaches. Its text is the parameter `q` of the address.
 * @param {string} label
 */
export function filter(label) {
  /** @param {{currentTarget: HTMLInputElement}} event */
  const onInput = (event) => setQuery({ q: event.currentTarget.value, page: null });
  return html`
    <div class="filter">
      ${icon("search")}
      <input data-key="/" data-label=${label} aria-label=${label} placeholder=${label} spellcheck=${false}
        autocapitalize="off" value=${route.get().query.q ?? ""} onInput=${onInput} />
      <kbd aria-hidden="true">/</kbd>
    </div>`;
}

/**
 * Whether one of the texts contains what the filter has.
 * @param {(string | null | undefined)[]} texts
 */
export function matches(...texts) {
  const wanted = (route.get().query.q ?? "").trim().toLowerCase();
  return texts.some((text) => text?.toLowerCase().includes(wanted));
}

/**
 * A button that switches a parameter of the address on and off.
 * @type {(label: string, parameter: string, key: string) => Content}
 */
export function toggle(label, parameter, key) {
  const pressed = Boolean(route.get().query[parameter]);
  return button(label, () => setQuery({ [parameter]: !pressed, page: null }), { key, pressed });
}

/** @type {(label: string, value: string, options: Record<string, string>, choose: (to: string) => void) => Content} */
export function menu(label, value, options, choose) {
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const onChange = (event) => choose(event.currentTarget.value);
  return html`
    <select aria-label=${label} value=${value} onChange=${onChange}>
      ${Object.entries(options).map(([option, text]) => html`<option value=${option}>${text}</option>`)}
    </select>`;
}

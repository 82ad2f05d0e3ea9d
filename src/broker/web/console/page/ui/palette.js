// Two dialogs for the keyboard: one goes to any topic, group, view or action, and one lists the keys.

import { get, useLoad } from "../lib/api.js";
import { html, useLayoutEffect, useState } from "../lib/html.js";
import { currentKeys } from "../lib/keys.js";
import { go, link } from "../lib/route.js";
import { closeDialog, openDialog } from "./dialog.js";
import { failure } from "./loaded.js";
import { button, quiet } from "./parts.js";

/**
 * @param {string} filter
 * @param {AbortSignal} signal
 */
async function namesWith(filter, signal) {
  if (!filter) return [];
  const query = { filter, limit: 6 };
  const [{ topics }, { groups }] = await Promise.all([get("topics", query, signal), get("groups", query, signal)]);
  const choice = (key = "", label = "") => ({ key, label, press: () => go(link([`${key}s`, label])) });
  return [...topics.map(({ name }) => choice("topic", name)), ...groups.map(({ name }) => choice("group", name))];
}

function Palette() {
  const [text, setText] = useState("");
  const [cursor, setCursor] = useState(0);
  const [isEntered, setEntered] = useState(false);
  const wanted = text.trim().toLowerCase();
  const { data = [], error, isLoading } = useLoad((signal) => namesWith(wanted, signal), [wanted], 0);
  const choices = [...data, ...currentKeys().filter(({ key }) => key !== "Ctrl K")]
    .filter(({ label }) => label.toLowerCase().includes(wanted))
    .sort((a, b) => Number(b.label.toLowerCase() === wanted) - Number(a.label.toLowerCase() === wanted))
    .slice(0, 14);
  /** @param {number} at */
  const choose = (at) => {
    setEntered(false);
    if (!choices[at]) return;
    closeDialog();
    choices[at].press();
  };
  // Enter may come before the names do.
  useLayoutEffect(() => {
    if (isEntered && !isLoading) choose(cursor);
  }, [isEntered, isLoading]);
  /** @param {KeyboardEvent} event */
  const onKeyDown = (event) => {
    if (event.key === "Enter") setEntered(true);
    else if (event.key === "ArrowDown") setCursor(Math.min(choices.length - 1, cursor + 1));
    else if (event.key === "ArrowUp") setCursor(Math.max(0, cursor - 1));
    else return;
    event.preventDefault();
  };
  /** @param {{currentTarget: HTMLInputElement}} event */
  const onInput = (event) => {
    setText(event.currentTarget.value);
    setCursor(0);
  };
  const items = choices.map(
    ({ key, label }, at) => html`
    <li id="choice-${at}" role="option" aria-selected=${at === cursor} onClick=${() => choose(at)}>
      ${label}${quiet(key)}
    </li>`,
  );
  return html`
    <div class="stack" aria-busy=${isLoading}>
      <input role="combobox" aria-label="Name" aria-expanded="true" aria-controls="choices" value=${text}
        aria-activedescendant=${choices[cursor] && `choice-${cursor}`}
        placeholder="A topic, a group, a view or an action"
        spellcheck=${false} autocapitalize="off" onInput=${onInput} onKeyDown=${onKeyDown} />
      <ul id="choices" class="choices" role="listbox" aria-label="Results">${items}</ul>
      ${error ? failure(error) : items.length === 0 && !isLoading && quiet("Nothing has this name.")}
      <div class="row buttons">${button("Close", closeDialog)}</div>
    </div>`;
}

export const openPalette = () => openDialog("Go to", html`<${Palette} />`);

export function openKeys() {
  const keys = [
    ...currentKeys(),
    { key: "j", label: "Next row" },
    { key: "k", label: "Previous row" },
    { key: "Enter", label: "Open the row" },
    { key: "Esc", label: "Leave a field or a dialog" },
  ];
  openDialog(
    "Keys",
    html`
    <ul class="keys">${keys.map(({ key, label }) => html`<li>${label}<kbd>${key}</kbd></li>`)}</ul>
    <div class="row buttons">${button("Close", closeDialog)}</div>`,
  );
}

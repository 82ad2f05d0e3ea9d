// The keyboard. An element with `data-key` is pressed by that key, and `j` and `k` move between those with `data-row`.

/** @type {(selector: string) => HTMLElement[]} */
const all = (selector) => [...document.querySelectorAll(selector)].filter((found) => found instanceof HTMLElement);

/** The keys that work in this view. */
export function currentKeys() {
  return all("[data-key]").map((element) => ({
    key: element.dataset.key ?? "",
    label: element.dataset.label ?? element.textContent ?? "",
    press: () => (element instanceof HTMLInputElement ? element.select() : element.click()),
  }));
}

/** @param {number} step */
function move(step) {
  const rows = all("main [data-row]");
  const open = rows.findIndex((row) => row.hasAttribute("aria-current"));
  const at = open >= 0 ? open : rows.findIndex((row) => row.matches(":focus"));
  const next = rows[Math.max(0, Math.min(rows.length - 1, at + step))];
  next?.focus();
  // The open record follows the cursor.
  if (open >= 0) next?.click();
}

/** Whether the last key was `g`, which begins the keys of the navigation. */
let afterG = false;

/** @param {KeyboardEvent} event */
export function onKey(event) {
  const { target } = event;
  if (document.querySelector("dialog[open]") || event.isComposing || !(target instanceof HTMLElement)) return;
  const control = event.ctrlKey || event.metaKey;
  if (!control && target.matches("input:not([type=checkbox]), textarea, select")) {
    if (event.key === "Escape") target.blur();
    else if (event.key === "ArrowDown" && target.dataset.key) move(1);
    else return;
    event.preventDefault();
    return;
  }
  if (event.altKey) return;
  const key = control
    ? `Ctrl ${event.key.toUpperCase()}`
    : `${afterG ? "g " : ""}${event.key.replace("Escape", "Esc")}`;
  afterG = key === "g";
  const found = currentKeys().find((candidate) => candidate.key === key);
  const inRow = "row" in target.dataset;
  if (key === "j" || (inRow && key === "ArrowDown")) move(1);
  else if (key === "k" || (inRow && key === "ArrowUp")) move(-1);
  else if (found) found.press();
  else return;
  event.preventDefault();
}

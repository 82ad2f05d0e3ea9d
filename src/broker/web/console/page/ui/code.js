// Shows JSON and commands, and hands text to the clipboard or to a file.

import { html } from "../lib/html.js";
import { difference, tokens, unescaped } from "../lib/text.js";
import { toast } from "./dialog.js";
import { button } from "./parts.js";

/** @import { Content } from "../lib/html.js" */

/** More elements than this make the page slow. */
const MAX_COLOURED_TOKENS = 10_000;

/** @param {string} json */
export function coloured(json) {
  const all = tokens(unescaped(json));
  if (all.length > MAX_COLOURED_TOKENS) return all.join("");
  return all.map((token, at) => {
    if (/^[\s{}[\],:]/.test(token)) return token;
    const kind = token[0] !== '"' ? "literal" : all[at + 1] === ":" ? "name" : "string";
    return html`<span class="json-${kind}">${token}</span>`;
  });
}

/** @type {(before: string, after: string) => Content} */
export function changedLines(before, after) {
  const lines = difference(before, after).map(({ sign, line }) => {
    if (sign === " ") return html`<span>${`  ${line}`}</span>`;
    return sign === "+" ? html`<ins class="good">+ ${line}</ins>` : html`<del class="bad">- ${line}</del>`;
  });
  return html`<pre class="difference">${lines}</pre>`;
}

/** @param {string} text */
export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    toast("Copied.");
  } catch {
    // Over plain HTTP, browsers offer `navigator.clipboard` only to localhost.
    const field = Object.assign(document.createElement("textarea"), { value: text, className: "unseen" });
    (document.querySelector("dialog") ?? document.body).append(field);
    field.select();
    toast(document.execCommand("copy") ? "Copied." : "The browser does not allow copying. Select the text instead.");
    field.remove();
  }
}

/** @param {string} line */
export const command = (line) =>
  html`
  <div class="command"><pre tabindex="0">${line}</pre>${button("Copy", () => copy(line), { look: "plain" })}</div>`;

/** @param {string} href */
export const save = (href) => Object.assign(document.createElement("a"), { href, download: "" }).click();

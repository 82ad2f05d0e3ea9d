// What lies above a view: one dialog, and one short message.

import { html, useEffect, useLayoutEffect, useRef } from "../lib/html.js";
import { shared } from "../lib/shared.js";

/** @import { Content } from "../lib/html.js" */

const TOAST_MS = 5000;
const dialog = shared(/** @type {{title: string, content: Content} | null} */ (null));
const message = shared({ text: "" });

/** @type {(title: string, content: Content) => void} */
export const openDialog = (title, content) => dialog.set({ title, content });

export function closeDialog() {
  // This gives the focus back to where it was. Removing the element does not.
  document.querySelector("dialog")?.close();
  dialog.set(null);
}
addEventListener("popstate", closeDialog);

/** @param {string} text */
export const toast = (text) => message.set({ text });

/** @param {{title: string, content: Content}} props */
function Dialog({ title, content }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    element.current?.showModal();
    if (document.activeElement instanceof HTMLInputElement) document.activeElement.select();
  }, []);
  return html`
    <dialog ref=${element} aria-labelledby="dialog-title" onCancel=${closeDialog}>
      <h2 id="dialog-title">${title}</h2>
      ${content}
    </dialog>`;
}

export function Overlays() {
  const [open, said] = [dialog.use(), message.use()];
  useEffect(() => {
    const timer = said.text ? setTimeout(() => toast(""), TOAST_MS) : undefined;
    return () => clearTimeout(timer);
  }, [said]);
  return html`
    ${open && html`<${Dialog} key=${open} ...${open} />`}
    <div class="toast" role="status">${said.text && html`<p>${said.text}</p>`}</div>`;
}

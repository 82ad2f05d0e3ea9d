// Templates. Every string in one becomes a text node, so what other people wrote is never markup.

import htm from "../vendor/htm.js";
import { h } from "../vendor/preact.js";

export { useEffect, useErrorBoundary, useId, useLayoutEffect, useMemo, useRef, useState } from "../vendor/hooks.js";
export { render } from "../vendor/preact.js";

/** @typedef {import("../vendor/preact.js").ComponentChildren} Content */

const INVISIBLE = /(?![\n\t])[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu;
const CONTROL_PICTURES = 0x2400;

/**
 * Replaces the characters with which a name could pose as another, or turn the text around it.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(INVISIBLE, (character) => {
    const code = character.charCodeAt(0);
    if (code < 32) return String.fromCharCode(CONTROL_PICTURES + code);
    return `‹U+${code.toString(16).toUpperCase().padStart(4, "0")}›`;
  });
}

/** @type {(child: Content) => Content} */
const shown = (child) => {
  if (Array.isArray(child)) return child.map(shown);
  return typeof child === "string" ? visible(child) : child;
};

/**
 * @this {number[]} The template's node. Its first number has htm's flags.
 * @param {string} type
 * @param {Record<string, unknown>} props
 * @param {Content[]} children
 */
function element(type, props, ...children) {
  // Turns off htm's cache. With it, a component without properties would not follow the address.
  this.fill(3, 0, 1);
  return h(type, props, ...children.map(shown));
}

export const html = htm.bind(element);

// Line drawings on a grid of 16 by 16.

import { html } from "../lib/html.js";

const RING = "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8";
const PATHS = {
  overview: "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
  flow: "M1.5 8H5c3 0 2-4.5 5-4.5h4M5 8c3 0 2 4.5 5 4.5h4M12.5 2 14 3.5 12.5 5M12.5 11l1.5 1.5-1.5 1.5",
  topics: "M2 4h8M13 4h1M2 8h5M10 8h4M2 12h9M14 12h0",
  groups:
    "M6 3a2.2 2.2 0 1 0 0 4.4A2.2 2.2 0 0 0 6 3M1.5 13.5c.5-5 8.5-5 9 0M11 3.2c2 .6 2 3.4 0 4M12.5 10q1.8 1 2 3.5",
  clients: "M6 1.5V5M10 1.5V5M4 5h8v2.5a4 4 0 0 1-8 0zM8 11.5v3",
  transactions: "M2.5 5h11L11 2.5M13.5 11h-11L5 13.5",
  schemas: "M5.5 2.5C2 2.5 5.5 8 2 8c3.5 0 0 5.5 3.5 5.5M10.5 2.5C14 2.5 10.5 8 14 8c-3.5 0 0 5.5-3.5 5.5",
  connectors: "M6 10l4-4M7 4l1.3-1.3a3.5 3.5 0 0 1 5 5L12 9M9 12l-1.3 1.3a3.5 3.5 0 0 1-5-5L4 7",
  brokers: "M2 2.5h12V7H2zM2 9.5h12V14H2zM4.5 4.8h.5M4.5 11.8h.5",
  configuration: "M2 4.5h6M11 4.5h3M11 2.5v4M2 11.5h3M8 11.5h6M5 9.5v4",
  access: "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2M8 10v1",
  search: "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9M10.5 10.5l3 3",
  theme: `${RING}v12.4M10 4.5v7M12 6.5v3`,
  keys: "M1.5 4h13v8.5h-13zM5 10h6M4.5 7h.1M8 7h.1M11.5 7h.1",
  good: `${RING}M5.3 8.2l1.9 1.9 3.5-4`,
  note: `${RING}M8 7.5V11M8 5v.1`,
  warning: "M8 2l6.5 11.5h-13zM8 6.5V9M8 11.3v.1",
  bad: `${RING}M8 4.8v3.7M8 11v.1`,
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export const icon = (name) =>
  html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;

// Each view is an address behind `#`, so the page works below any path: `#/topics/orders?q=key:42`.

import { shared } from "./shared.js";

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

/** @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function current() {
  const [path, ...query] = location.hash.slice(2).split("?");
  /** @type {Record<string, string | undefined>} */
  const values = Object.fromEntries(new URLSearchParams(query.join("?")));
  return { path: path.split("/").map(decoded), query: values };
}

export const route = shared(current());
addEventListener("hashchange", () => route.set(current()));

/**
 * Joins and escapes the parts of an address. Empty parameters are left out.
 * @type {(path: (string | number)[], query?: Query) => string}
 */
export function address(path, query = {}) {
  const set = Object.entries(query).filter(([, value]) => value || value === 0);
  const search = new URLSearchParams(set.map(([name, value]) => [name, String(value)]));
  return path.map(encodeURIComponent).join("/") + (set.length > 0 ? `?${search}` : "");
}

/** @type {typeof address} */
export const link = (path, query) => `#/${address(path, query)}`;

/**
 * The link to this view with other parameters.
 * @param {Query} query
 */
export const here = (query) => link(route.get().path, { ...route.get().query, ...query });

/** @param {string} target */
export function go(target) {
  location.hash = target;
  route.set(current());
}

/**
 * Changes parameters without a new step in the browser's history.
 * @param {Query} query
 */
export function setQuery(query) {
  history.replaceState(null, "", here(query));
  route.set(current());
}

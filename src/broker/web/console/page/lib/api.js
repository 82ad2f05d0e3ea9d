// Requests to the broker. All addresses are relative to the page. The types in `Api` come from openapi.json.

import { useLayoutEffect, useState } from "./html.js";
import { address } from "./route.js";
import { shared } from "./shared.js";

/** @import { Query } from "./route.js" */

/**
 * @template T
 * @typedef {{data?: T, error?: unknown, isLoading: boolean}} Loaded
 */

const REFRESH_MS = 3000;
const TIMEOUT_MS = 60_000;

export const session = shared(/** @type {Api.Session | null} */ (null));
export const isWritable = () => session.get()?.mode === "write";
export const cluster = shared(/** @type {Api.Cluster | null} */ (null));

/** @type {(operation: string, resource?: {may: string[]} | null) => boolean} */
export const may = (operation, resource = cluster.get()) => resource?.may.includes(operation) ?? false;

/** Counts the changes that this page has made. */
export const changes = shared(0);
export const refresh = () => changes.set(changes.get() + 1);

export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** @type {(error: unknown) => string} */
export const reasonOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Whether the same request may work a moment later.
 * @param {unknown} error
 */
export const isTemporary = (error) => !(error instanceof Refusal) || error.status >= 500 || error.status === 429;

/** @type {(method: string, url: string, body?: unknown, signal?: AbortSignal) => Promise<Response>} */
export async function fetchAnswer(method, url, body, signal) {
  const answer = await fetch(url, {
    method,
    // With the first header, a 401 does not open the browser's own dialog for passwords.
    headers: { "X-Requested-With": "ottla-console", "Content-Type": "application/json" },
    body: JSON.stringify(body),
    signal: AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...(signal ? [signal] : [])]),
  }).catch(() => {
    throw new Error("The broker does not answer.");
  });
  if (answer.ok) return answer;
  const known = session.get();
  if (answer.status === 401 && known) session.set({ ...known, user: null, login_required: true });
  const refusal = await answer.json().catch(() => null);
  throw new Refusal(answer.status, refusal?.message ?? `The answer has the HTTP status ${answer.status}.`);
}

/** @type {<T>(method: string, url: string, body?: unknown, signal?: AbortSignal) => Promise<T>} */
export const request = async (method, url, body, signal) => (await fetchAnswer(method, url, body, signal)).json();

/**
 * The address of a route. Values that have no place in its path become parameters.
 * @type {(route: Api.Route, values?: Query) => string}
 */
export function urlOf(route, values = {}) {
  const query = { ...values };
  const path = route.split("/").map((part) => {
    const [, place] = part.match(/^\{(.*)\}$/) ?? [];
    if (!place) return part;
    query[place] = null;
    if (!["group", "user", "connector"].includes(place)) return String(values[place]);
    // These can have names that no path carries, such as "..".
    query.name = values[place];
    return "-";
  });
  return address(["api", ...path], query);
}

/** @type {Map<string, Promise<any>>} */
const askedAhead = new Map();
addEventListener("hashchange", () => askedAhead.clear());

/** @type {<R extends keyof Api.Answers>(route: R, values?: Query, signal?: AbortSignal) => Promise<Api.Answers[R]>} */
export function get(route, values, signal) {
  const url = urlOf(route, values);
  const answer = askedAhead.get(url) ?? request("GET", url, undefined, signal);
  askedAhead.delete(url);
  return answer;
}

/**
 * Sends the request of the next `get`, which also reports a failure.
 * @type {<R extends keyof Api.Answers>(route: R) => Promise<Api.Answers[R]>}
 */
export function askAhead(route) {
  const answer = get(route);
  askedAhead.set(urlOf(route), answer);
  answer.catch(() => {});
  return answer;
}

export async function loadSession() {
  const found = await get("session");
  cluster.set(found.user ? await get("cluster") : null);
  session.set(found);
}

/**
 * Waits, and then until the tab is visible. So a page at which nobody looks costs the broker nothing.
 * @param {number} ms
 */
export async function pause(ms) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

/**
 * A hook that loads something, and again after each change and every few seconds. The old data stays meanwhile.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {unknown[]} inputs
 * @param {number} everyMs 0 repeats it only after a failure.
 * @returns {Loaded<T>}
 */
export function useLoad(load, inputs, everyMs = REFRESH_MS) {
  const key = JSON.stringify([changes.use(), inputs]);
  const [state, setState] = useState(/** @type {{key?: string, data?: T, error?: unknown}} */ ({}));
  /** @param {AbortSignal} signal */
  async function follow(signal) {
    while (!signal.aborted) {
      const startMs = performance.now();
      try {
        const data = await load(signal);
        if (!signal.aborted) setState({ key, data });
        if (everyMs === 0) return;
      } catch (error) {
        if (signal.aborted) return;
        setState((old) => ({ key, error, data: isTemporary(error) ? old.data : undefined }));
        // Each refusal would be a line in the audit log. But what is missing may still come.
        if (error instanceof Refusal && !isTemporary(error) && error.status !== 404) return;
      }
      // A slow broker is asked less often.
      await pause((everyMs || REFRESH_MS) + Math.min(15_000, 3 * (performance.now() - startMs)));
    }
  }
  useLayoutEffect(() => {
    const stop = new AbortController();
    follow(stop.signal);
    return () => stop.abort();
  }, [key]);
  return { data: state.data, error: state.error, isLoading: state.key !== key };
}

/** @type {<R extends keyof Api.Answers>(route: R, values?: Query, everyMs?: number) => Loaded<Api.Answers[R]>} */
export const useGet = (route, values, everyMs) =>
  useLoad((signal) => get(route, values, signal), [route, values], everyMs);

// Numbers and times for people. What is unknown is a dash, never a zero.

/** @typedef {number | null | undefined} Figure */

export const UNKNOWN = "–";
const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

/** @type {(value: number) => number} */
const rounded = (value) => Number(value.toFixed(value < 100 ? 1 : 0));

/** @type {(value: Figure, units: string[]) => string} */
function scaled(value, units) {
  if (value == null) return UNKNOWN;
  let step = 0;
  while (step < units.length - 1 && value / 1000 ** step >= 999.5) step++;
  return `${value > 0 && value < 0.05 ? "<0.1" : rounded(value / 1000 ** step)}${units[step]}`;
}

/** @type {(value: Figure) => string} */
export const count = (value) => (value == null ? UNKNOWN : WHOLE.format(value));

/** @type {(value: Figure) => string} */
export const compact = (value) => scaled(value, ["", "k", "M", "G", "T"]);

/** @type {(value: Figure) => string} */
export const bytes = (value) => scaled(value && Math.round(value), [" B", " kB", " MB", " GB", " TB", " PB", " EB"]);

/** @type {(value: Figure) => string} */
export const rate = (value) => (value == null ? UNKNOWN : `${compact(value)}/s`);

/** @type {(value: Figure) => string} */
export const byteRate = (value) => (value == null ? UNKNOWN : `${bytes(value)}/s`);

/** @type {(value: Figure, noun: string) => string} */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {Figure} ms */
export function duration(ms) {
  if (ms == null) return UNKNOWN;
  if (ms < 1000) return `${rounded(ms)} ms`;
  if (ms < 59_500) return `${Math.round(ms / 1000)} s`;
  if (ms < 3_570_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${rounded(ms / 3_600_000)} h` : `${rounded(ms / 86_400_000)} days`;
}

/** @param {Figure} timeMs */
export function age(timeMs) {
  if (timeMs == null || timeMs < 0) return UNKNOWN;
  const ms = Date.now() - timeMs;
  if (Math.abs(ms) < 2000) return "just now";
  return ms > 0 ? `${duration(ms)} ago` : `in ${duration(-ms)}`;
}

/**
 * The local time as `2026-03-01 14:05:09.120`. A producer may set any number, also one that is no date.
 * @param {number} timeMs
 */
export function localTime(timeMs) {
  const local = new Date(timeMs - new Date(timeMs).getTimezoneOffset() * 60_000);
  return local.toJSON()?.replace("T", " ").slice(0, -1) ?? String(timeMs);
}

/** The browser's time zone at that time, as `UTC+2`. */
export function zone(timeMs = Date.now()) {
  const hours = -new Date(timeMs).getTimezoneOffset() / 60;
  return !hours ? "UTC" : `UTC${hours > 0 ? "+" : ""}${hours}`;
}

/**
 * `PreparingRebalance` and `READ_ONLY` as plain words.
 * @param {string} name
 */
export const words = (name) =>
  name
    .replace(/([a-z])([A-Z])/g, "$1 $2")
    .replaceAll("_", " ")
    .toLowerCase();

/**
 * One argument for a POSIX shell.
 * @param {string} text
 */
export const quoted = (text) => (/^[\w.:/=@,-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

// Times in the search line mean the browser's zone, like those in the list. Only the browser knows that zone's rules.

import { localTime } from "./format.js";

/** A text in quotes, which stays as it is, or `from:` or `to:` with its time. */
const LIMIT =
  /"(?:[^"\\]|\\.)*"|(?<=^|\s)(from|to)\s*[:=]\s*("[^"]*"|'[^']*'|(?:\d{4}-\d+-\d+|today|yesterday)\s+\d\d?:\d\d\S*|\S+)/g;
const LOCAL = /^(?:(\d{4})-(\d\d?)-(\d\d?)|(today|yesterday))?(?:(?:^|T|\s+)(\d\d?):(\d\d)(?::(\d\d)(?:\.(\d+))?)?)?$/;

/**
 * The first or the last millisecond of a day, a minute or a second. Null if the text is no local time.
 * @type {(text: string, isEnd: boolean, usualDay: Date) => Date | null}
 */
function localDate(text, isEnd, usualDay) {
  const [all, year, month, day, word, hour, minute, second, fraction] = text.match(LOCAL) ?? [];
  if (!all || Number(hour) > 23 || Number(minute) > 59 || Number(second) > 59) return null;

  const date = year ? new Date(Number(year), Number(month) - 1, Number(day)) : new Date(word ? Date.now() : usualDay);
  if (year && date.getMonth() !== Number(month) - 1) return null;
  if (word === "yesterday") date.setDate(date.getDate() - 1);

  /** @type {(digits: string | undefined, last: number) => number} */
  const part = (digits, last) => Number(digits ?? (isEnd ? last : 0));
  date.setHours(part(hour, 23), part(minute, 59), part(second, 59), part(fraction?.padEnd(3, "0").slice(0, 3), 999));
  return date;
}

/**
 * The line for the broker. In `from:2026-01-15 14:00 to:14:05`, both times are on that day.
 * @param {string} line
 */
export function inUtc(line) {
  let usualDay = new Date();
  return line.replace(LIMIT, (term, name, time) => {
    const date = name && localDate(time.replace(/^["']|["']$/g, ""), name === "to", usualDay);
    if (!date) return term;
    usualDay = date;
    return `${name}:${date.toJSON()}`;
  });
}

/** @type {(line: string, from: string, to: string) => string} */
export function withTimes(line, from, to) {
  const rest = line.replace(LIMIT, (term, name) => (name ? "" : term)).trim();
  return [rest, from && `from:${from}`, to && `to:${to}`].filter(Boolean).join(" ");
}

/** @param {number | null | undefined} timeMs */
export const forPicker = (timeMs) => (timeMs == null ? "" : localTime(timeMs).slice(0, 16).replace(" ", "T"));

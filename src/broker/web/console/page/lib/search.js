// Searches a topic slice by slice. The broker keeps nothing between two slices, so to cancel is to ask no more.

import { isTemporary, pause, request, urlOf } from "./api.js";

const PAGE_RECORDS = 50;
const MAX_RECORDS = 1000;
const LIVE_RECORDS = 200;
const LIVE_WAIT_MS = 5000;
const LIVE_PAUSE_MS = 300;
const RETRY_MS = 2000;
/** A row shows no more of a text. */
const ROW_BYTES = 400;

/**
 * One of each kind for a partition.
 * @param {Api.Unavailable[]} all
 */
const distinct = (all) => [...new Map(all.map((one) => [`${one.partition} ${one.skipped}`, one])).values()];

export class Search {
  /** @type {Api.Record[]} */
  records = [];
  /** @type {Api.Slice | undefined} The last slice, which has the progress. */
  slice;
  /** @type {unknown} */
  error;
  /** @type {"searching" | "live" | "resting"} */
  state = "searching";
  scannedBytes = 0;
  /** Live records that came too quickly to be looked at. */
  leftOut = 0;
  /** Whether live records have pushed out older ones. Then the cursor no longer continues the list. */
  hasGap = false;
  #spentMs = 0;
  #end = "";
  #running = new AbortController();

  /**
   * @param {string} topic
   * @param {Api.Search} question
   * @param {() => void} onChange
   */
  constructor(topic, question, onChange) {
    this.url = urlOf("topics/{topic}/search", { topic });
    this.question = { ...question, max_bytes: ROW_BYTES };
    this.onChange = onChange;
  }

  get remainingMs() {
    const { total = 0, remaining = 0 } = this.slice ?? {};
    return total > remaining ? (this.#spentMs * remaining) / (total - remaining) : null;
  }

  stop() {
    this.#enter("resting");
  }

  /** Searches until it has another page of records. */
  async more() {
    const signal = this.#enter("searching");
    try {
      let wanted = PAGE_RECORDS;
      while (wanted > 0 && this.slice?.cursor !== null) {
        wanted -= await this.#nextSlice(wanted, signal);
        this.onChange();
      }
    } catch (error) {
      if (!signal.aborted) this.error = error;
    }
    if (!signal.aborted) this.stop();
  }

  /** Shows new records as they come, also after the broker has restarted. */
  async follow() {
    const signal = this.#enter("live");
    while (!signal.aborted) {
      try {
        await (this.slice ? this.#newRecords(signal) : this.#nextSlice(PAGE_RECORDS, signal));
      } catch (error) {
        if (signal.aborted) return;
        this.error = error;
        if (!isTemporary(error)) return this.stop();
      }
      this.onChange();
      await pause(this.error ? RETRY_MS : LIVE_PAUSE_MS);
    }
  }

  /** @param {Search["state"]} state */
  #enter(state) {
    this.#running.abort();
    this.#running = new AbortController();
    this.state = state;
    this.onChange();
    return this.#running.signal;
  }

  /** @type {(more: Api.Search, signal: AbortSignal) => Promise<Api.Slice>} */
  async #ask(more, signal) {
    /** @type {Api.Slice} */
    const slice = await request("POST", this.url, { ...this.question, ...more }, signal);
    signal.throwIfAborted();
    this.error = undefined;
    return slice;
  }

  /** @type {(limit: number, signal: AbortSignal) => Promise<number>} */
  async #nextSlice(limit, signal) {
    const startMs = performance.now();
    const slice = await this.#ask({ limit, cursor: this.slice?.cursor ?? undefined }, signal);
    this.#spentMs += performance.now() - startMs;
    this.#end ||= slice.end;
    this.scannedBytes += slice.scanned_bytes;
    this.records = [...this.records, ...slice.records].slice(-MAX_RECORDS);
    // A partition that one slice could not read is missing in the whole result.
    this.slice = { ...slice, unavailable: distinct([...(this.slice?.unavailable ?? []), ...slice.unavailable]) };
    return slice.records.length;
  }

  /** @param {AbortSignal} signal */
  async #newRecords(signal) {
    const slice = await this.#ask(
      { after: this.#end, wait_ms: this.error ? 0 : LIVE_WAIT_MS, limit: LIVE_RECORDS },
      signal,
    );
    this.#end = slice.end;
    this.leftOut += slice.remaining;
    // A partition can come back, but skipped records stay missing.
    const skipped = this.slice?.unavailable.filter((one) => one.skipped) ?? [];
    if (this.slice) this.slice.unavailable = distinct([...slice.unavailable, ...skipped]);
    this.hasGap ||= slice.records.length + this.records.length > LIVE_RECORDS;
    this.records = [...slice.records, ...this.records].slice(0, LIVE_RECORDS);
  }
}

// A topic's messages: the search line, its progress, and the records that it found.

import { sendBack } from "../changes/dead-letters.js";
import { download } from "../changes/records.js";
import { changes, cluster, isWritable, refresh, session } from "../lib/api.js";
import { bytes, count, duration, localTime, plural, quoted, UNKNOWN, zone } from "../lib/format.js";
import { html, useLayoutEffect, useMemo, useState } from "../lib/html.js";
import { go, here, route, setQuery } from "../lib/route.js";
import { Search } from "../lib/search.js";
import { isJson } from "../lib/text.js";
import { inUtc } from "../lib/times.js";
import { coloured, command } from "../ui/code.js";
import { closeDialog, openDialog } from "../ui/dialog.js";
import { icon } from "../ui/icons.js";
import { failure } from "../ui/loaded.js";
import { badge, button, facts, joined, menu, notice, quiet, row, time } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { chosenFormats, RecordPanel, transactionMark } from "./record.js";
import { chosenColumns, hintFor, meaning, pickColumns, pickTimes } from "./search-options.js";

const TERMS = {
  'timeout "not found"': "records that contain these",
  "key:42 key=user-42": "a part of the key, or all of it",
  "value:error": "a part of the value",
  "header.type:order header:trace": "a part of a header, or that it exists",
  ".customer.id>17": "a field of the decoded value; also = != < <= >= and :",
  ".items[].sku=A-7 key.id=5": "a field of any item of a list; a field of the key",
  "failed OR .retries>3": "records that match one of these",
  "from:2h from:yesterday": "by age",
  "from:2026-01-31 14:00 to:14:05": "by local time; to: includes its whole day or minute",
  "partition:0,2 offset:5..9": "by place; also offset:5 and offset:5..",
  "is:aborted is:open is:tombstone": "by the state of its transaction, or without a value",
  "-value:ping": "records that do not match",
};

const explainTerms = () =>
  openDialog(
    "Search terms",
    html`
  <div class="stack">
    <p>A record must match all terms.</p>
    ${facts(Object.entries(TERMS).map(([term, meaning]) => [html`<code class="json-literal">${term}</code>`, meaning]))}
    <div class="row buttons">${button("Close", closeDialog)}</div>
  </div>`,
  );

/** @param {string} topic */
export function firstRecord(topic) {
  const server = cluster.get()?.bootstrap ?? location.host;
  const isClosed = session.get()?.login_required;
  const login = isClosed ? " --command-config client.properties" : "";
  const tool = `ottla console-producer --bootstrap-server ${quoted(server)} --topic ${quoted(topic)}`;
  const python = `KafkaProducer(bootstrap_servers="${server}").send("${topic}", b"Dearest").get()`;
  return html`
    <section class="stack welcome">
      <h2>Send the first record</h2>
      <p class="quiet">Point any Kafka client at ${server}, or run this. The page shows it by itself.</p>
      ${command(`echo Dearest | ${tool}${login}`)}
      ${
        !isClosed && [
          quiet("In Python, after pip install kafka-python:"),
          command(`from kafka import KafkaProducer\n${python}`),
        ]
      }
    </section>`;
}

/** @param {{line: string}} props */
function SearchLine({ line }) {
  const [text, setText] = useState(line);
  useLayoutEffect(() => setText(line), [line]);
  /** @param {Event} event */
  const onSubmit = (event) => {
    event.preventDefault();
    if (text.trim() === line) refresh();
    else go(here({ q: text.trim(), record: null }));
    // So that j and k move through the results.
    document.querySelector("main")?.focus({ preventScroll: true });
  };
  /** @param {{currentTarget: HTMLInputElement}} event */
  const onInput = (event) => setText(event.currentTarget.value);
  return html`
    <form class="filter wide" role="search" onSubmit=${onSubmit}>
      ${icon("search")}
      <input class="mono" data-key="/" data-label="Search" aria-label="Search" value=${text} onInput=${onInput}
        placeholder="Search: words  key:42  .customer.id>17  from:2h" spellcheck=${false} autocapitalize="off" />
      <kbd aria-hidden="true">/</kbd>
    </form>`;
}

/** @param {Search} search */
function progress(search) {
  const { state, slice, records, leftOut } = search;
  const shown = plural(records.length, "record");
  if (state === "live")
    return [badge("live", "good"), quiet(`${shown}${leftOut ? ` · ${count(leftOut)} left out` : ""}`)];
  const searched = slice ? slice.total - slice.remaining : 0;
  const isBusy = state === "searching";
  const isFiltered = Boolean(search.question.q);
  return [
    slice &&
      quiet(
        joined(
          [
            shown,
            isFiltered &&
              `searched ${count(searched)} of ${plural(slice.total, "offset")} (${bytes(search.scannedBytes)})`,
            isFiltered && slice.cursor && slice.reached_ms && `reached ${localTime(slice.reached_ms).slice(0, -4)}`,
            isFiltered && isBusy && `at most ${duration(search.remainingMs)} left`,
          ],
          " · ",
        ),
      ),
    isBusy &&
      html`
      <div class="row loading">
        <progress aria-label="Search" value=${searched} max=${slice?.total || 1} />
        ${button("Stop", () => search.stop(), { key: "x", look: "plain" })}
      </div>`,
  ];
}

/** @param {Api.Data | null} data */
function inOneLine(data) {
  if (!data) return badge("null");
  const mark = data.failures?.length ? badge("not decoded", "warning") : data.format === "hex" && badge("bytes");
  return joined([mark, isJson(data) ? coloured(data.summary ?? data.text) : data.text], " ");
}

/** @type {(records: Api.Record[], open: string | undefined, none: string) => import("../lib/html.js").Content} */
function recordTable(records, open, none) {
  /** @param {Api.Record} record */
  const id = (record) => `${record.partition}-${record.offset}`;
  const today = localTime(Date.now()).slice(0, 11);
  const zones = new Set(records.map((record) => zone(record.timestamp_ms)));
  const isToday = records.every((record) => localTime(record.timestamp_ms).startsWith(today));
  /** @param {Api.Record} record */
  const offset = (record) => {
    const target = here({ record: id(record) });
    return html`<a data-row href=${target} aria-current=${id(record) === open || null}>${record.offset}</a>`;
  };
  return table({
    label: "Records",
    rows: records,
    total: records.length,
    pageRows: records.length,
    id,
    none,
    columns: [
      {
        title: `Time (${zones.size === 1 ? [...zones][0] : "local"})`,
        look: "minor",
        cell: (record) => time(record.timestamp_ms, (ms) => localTime(ms).slice(isToday ? 11 : 0)),
      },
      !open && { title: "Partition", cell: (record) => record.partition, look: "number minor" },
      { title: "Offset", cell: offset, look: "number" },
      records.some((record) => record.key) && {
        title: "Key",
        cell: (record) => inOneLine(record.key),
        look: "mono short",
      },
      ...chosenColumns().map((title, at) => ({
        title,
        cell: (/** @type {Api.Record} */ record) => record.columns?.[at] ?? quiet(UNKNOWN),
        look: "mono short",
      })),
      {
        title: "Value",
        cell: (record) => joined([transactionMark(record), inOneLine(record.value)], " "),
        look: "mono fill",
      },
      !open && { title: "Size", cell: (record) => bytes(record.size_bytes), look: "number minor" },
    ],
  });
}

/** @type {(topic: Api.Topic, question: Api.Search, isLive: boolean) => Search} */
function useSearch(topic, question, isLive) {
  const [, changed] = useState({});
  // The search starts again when an empty topic gets its first record.
  const inputs = [JSON.stringify(question), changes.use(), topic.records === 0];
  const search = useMemo(() => new Search(topic.name, question, () => changed({})), inputs);
  useLayoutEffect(() => {
    if (isLive) search.follow();
    else if (!search.slice) search.more();
    return () => search.stop();
  }, [search, isLive]);
  return search;
}

/** @param {{topic: Api.Topic}} props */
export function Messages({ topic }) {
  const { q = "", oldest, live, exact, columns, record: open } = route.get().query;
  const order = oldest && !live ? "oldest" : "newest";
  /** @type {Api.SendBack} */
  const line = { q: inUtc(q), case: exact ? "exact" : "ignore", ...chosenFormats() };
  /** @type {Api.Search} */
  const question = { ...line, order, columns };
  const search = useSearch(topic, question, Boolean(live));
  const { records, slice, state, error } = search;
  const unavailable = slice?.unavailable ?? [];
  const missingCount = unavailable.filter((one) => !one.skipped).length;
  const hasDeadLetters = records.some((record) => record.original_topic);
  const isEmpty = !q && topic.records + records.length + unavailable.length === 0;
  const none = live || slice?.cursor ? "No record so far." : `No record matches.${hintFor(q)}`;
  const hasMore = state === "resting" && slice?.cursor && !search.hasGap;
  return html`
    ${row(
      html`<${SearchLine} line=${q} />`,
      button("Time", () => pickTimes(slice?.understood), { key: "t" }),
      menu("Order", order, { newest: "Newest first", oldest: "Oldest first" }, (to) =>
        setQuery({ oldest: to === "oldest", live: null }),
      ),
      button("Live", () => setQuery({ live: !live, oldest: null }), { key: "l", pressed: Boolean(live) }),
      button("Refresh", refresh, { key: "r" }),
    )}
    ${slice?.understood && meaning(slice.understood)}
    ${row(
      html`<div class="row progress" aria-busy=${state === "searching"}>${progress(search)}</div>`,
      isWritable() &&
        hasDeadLetters &&
        button("Send all back", () => sendBack(topic.name, line), { key: "B", look: "plain" }),
      q && button("Match case", () => setQuery({ exact: !exact }), { look: "plain", pressed: Boolean(exact) }),
      button("Columns", () => pickColumns(records), { key: "c", look: "plain" }),
      button("Search terms", explainTerms, { key: "h", look: "plain" }),
      button("Download", () => download(topic.name, question), { key: "d", look: "plain" }),
    )}
    ${error && failure(error)}
    ${
      unavailable.length > 0 &&
      notice(
        "warning",
        `Without ${missingCount ? plural(missingCount, "partition") : "some records"}.`,
        unavailable.slice(0, 3).map(({ partition, why }) => html`<p>Partition ${partition}: ${why}</p>`),
      )
    }
    <div class="split">
      <div class="stack">
        ${slice && (isEmpty ? firstRecord(topic.name) : recordTable(records, open, none))}
        ${hasMore && row(button(q ? "Search on" : "More", () => search.more(), { key: "m" }))}
      </div>
      ${open && html`<${RecordPanel} key=${open} topic=${topic} place=${open} />`}
    </div>`;
}

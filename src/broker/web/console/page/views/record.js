// One record beside the list: key, value and headers, decoded or as bytes.

import { produce, resend } from "../changes/records.js";
import { isWritable, may, urlOf, useGet } from "../lib/api.js";
import { bytes, plural, zone } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link, route, setQuery } from "../lib/route.js";
import { fromBase64, hexDump, indented, isJson } from "../lib/text.js";
import { coloured, copy } from "../ui/code.js";
import { loaded } from "../ui/loaded.js";
import { badge, button, facts, linkTo, menu, notice, quiet, row, time } from "../ui/parts.js";

/** @import { Content } from "../lib/html.js" */

const DECODERS = {
  schema: "By schema",
  json: "JSON",
  msgpack: "MessagePack",
  text: "Text",
  int: "Integer",
  hex: "Bytes",
};
const FORMATS = { ...DECODERS, avro: "Avro", protobuf: "Protobuf", json_schema: "JSON Schema" };

/** The decoders that the address names. */
export function chosenFormats() {
  const { key_format, value_format } = route.get().query;
  return /** @type {Api.Search} */ ({ key_format, value_format, readable: true });
}

/** @param {Api.Record} record */
export const transactionMark = ({ transaction }) =>
  transaction === "aborted" ? badge("aborted", "bad") : transaction === "open" && badge("not committed", "warning");

/** @param {Api.Data} data */
function laidOut(data) {
  if (isJson(data)) return coloured(indented(data.text));
  return data.format === "hex" && data.base64 ? hexDump(fromBase64(data.base64)) : data.text;
}

/** @type {(topic: string, record: Api.Record, part: "key" | "value") => Content} */
function keyOrValue(topic, { partition, offset, ...record }, part) {
  const [data, title] = [record[part], html`<h3>${part === "key" ? "Key" : "Value"}</h3>`];
  if (!data) return row(title, badge("null"));
  const chosen = route.get().query[`${part}_format`] ?? "";
  const decoders = { "": chosen ? "Automatic" : `${FORMATS[data.format]} (auto)`, ...DECODERS };
  const file = urlOf("topics/{topic}/records/{partition}/{offset}/{part}", { topic, partition, offset, part });
  const whole = html`<pre>${laidOut(data)}</pre>`;
  return [
    row(
      title,
      html`<span class="quiet grow">${bytes(data.size_bytes)}${data.schema_id && ` · id ${data.schema_id}`}</span>`,
      menu(`Format of the ${part}`, chosen, decoders, (format) => setQuery({ [`${part}_format`]: format })),
      !data.cut && button("Copy", () => copy(data.text), { look: "plain", name: `Copy the ${part}` }),
      html`<a class="quiet" href=${file} download aria-label="Save the ${part}">Save</a>`,
    ),
    data.failures?.map(({ format, why }) => notice("warning", `Not decoded (${format}).`, why)),
    data.cut && notice("note", "This is only the beginning.", "Save it to get all of it."),
    data.message && quiet(data.message),
    data.summary && html`<pre>${coloured(indented(data.summary))}</pre>`,
    data.summary ? html`<details><summary>With its envelope</summary>${whole}</details>` : whole,
  ];
}

/** @param {Api.Record} record */
function headers({ headers: all, headers_left_out: leftOut }) {
  const list = facts(all.map(({ name, value }) => [name, value ? [value.text, value.cut && "…"] : badge("null")]));
  return (
    all.length > 0 &&
    html`
    <h3>Headers</h3>
    <div class="mono">${list}</div>
    ${leftOut ? quiet(`${plural(leftOut, "more header")} not shown`) : null}`
  );
}

/** @param {{topic: Api.Topic, place: string}} props */
export function RecordPanel({ topic, place }) {
  const [partition, offset] = place.split("-").map(Number);
  const { name } = topic;
  const state = useGet(
    "topics/{topic}/records/{partition}/{offset}",
    { topic: name, partition, offset, ...chosenFormats() },
    0,
  );
  const copyLink = () => copy(new URL(link(["topics", name], { record: place }), location.href).href);
  const content = loaded(state, (record) => {
    const parts = [record.key, record.value, ...record.headers.map((header) => header.value)];
    const isWhole =
      !record.headers_left_out && parts.every((data) => !data || (!data.cut && data.base64 !== undefined));
    return [
      row(
        isWritable() &&
          button(record.original_topic ? "Send back" : "Send again", () => resend(name, record), { key: "s" }),
        isWhole && may("write", topic) && button("Edit a copy", () => produce(topic, record), { key: "e" }),
        button("Link", copyLink, { key: "y" }),
      ),
      facts([
        ["Time", [time(record.timestamp_ms), " ", quiet(zone(record.timestamp_ms))]],
        ["Compression", record.compression !== "none" && record.compression],
        ["Transaction", record.transaction ? transactionMark(record) || "committed" : false],
        ["Producer id", record.producer_id ?? false],
        ["Dead letter of", record.original_topic ? linkTo("topics", record.original_topic) : false],
      ]),
      keyOrValue(name, record, "key"),
      keyOrValue(name, record, "value"),
      headers(record),
    ];
  });
  return html`
    <section class="stack record" aria-label="Record">
      <div class="row">
        <h2 class="grow">Partition ${partition}, offset ${offset}</h2>
        ${button("Close", () => setQuery({ record: null }), { key: "Esc", look: "plain" })}
      </div>
      ${content}
    </section>`;
}

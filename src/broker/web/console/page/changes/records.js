// Produces records, sends them again, and downloads them.

import { request, session, urlOf } from "../lib/api.js";
import { plural, quoted } from "../lib/format.js";
import { html } from "../lib/html.js";
import { versionOf } from "../lib/registry.js";
import { address } from "../lib/route.js";
import { indented, pairs } from "../lib/text.js";
import { openChange, sideBySide } from "../ui/change.js";
import { command, save } from "../ui/code.js";
import { closeDialog, openDialog } from "../ui/dialog.js";
import { button } from "../ui/parts.js";
import { integer, planned } from "./plan.js";

const ENCODINGS = { text: "Text", schema: "JSON, encoded by schema", base64: "Base64", null: "Null" };

/**
 * How a key or a value appears in the form.
 * @type {(data: Api.Data | null) => {text: string, encoding: string}}
 */
function editable(data) {
  if (!data) return { text: "", encoding: "null" };
  if (["avro", "protobuf", "json_schema"].includes(data.format))
    return { text: indented(data.text), encoding: "schema" };
  const isText = data.format === "text" || data.format === "json";
  return isText ? { text: data.text, encoding: "text" } : { text: data.base64 ?? "", encoding: "base64" };
}

/**
 * What was not edited keeps its bytes.
 * @type {(text: string, encoding: string, subject: string, old?: Api.Data | null) => Promise<Api.Encoded | null>}
 */
async function encoded(text, encoding, subject, old) {
  if (old && editable(old).text === text && editable(old).encoding === encoding) return { base64: old.base64 };
  if (encoding === "schema") return { text, schema_id: old?.schema_id ?? (await versionOf(subject, "latest")).id };
  if (encoding === "base64") return { base64: text.replace(/\s/g, "") };
  return encoding === "null" ? null : { text };
}

/** @param {Api.Header} header */
const headerLine = ({ name, value }) => `${name}=${value?.text ?? ""}`.replace(/[\r\n]/g, " ");

/** @type {(lines: string, old?: Api.Header[]) => Api.NewHeader[]} */
function headersIn(lines, old = []) {
  const unused = [...old];
  return lines.split("\n").flatMap(
    /** @returns {Api.NewHeader[]} */ (line) => {
      const at = unused.findIndex((header) => headerLine(header) === line);
      if (at < 0) return pairs(line).map(([name, text]) => ({ name, value: { text } }));
      return unused.splice(at, 1).map(({ name, value }) => ({ name, value: value && { base64: value.base64 } }));
    },
  );
}

/**
 * An empty key and value. They use the topic's schemas, because plain text would stop its consumers.
 * @param {string} topic
 */
async function blanks(topic) {
  /** @type {string[]} */
  const subjects = session.get()?.registry
    ? await request("GET", address(["subjects"], { subjectPrefix: `${topic}-` })).catch(() => [])
    : [];
  return ["key", "value"].map((part) => ({
    text: "",
    encoding: subjects.includes(`${topic}-${part}`) ? "schema" : "text",
  }));
}

/** @type {(name: string, old?: Api.Record) => Promise<void>} */
export async function produce(name, old) {
  const [key, value] = old ? [editable(old.key), editable(old.value)] : await blanks(name);
  openChange({
    title: old ? "Produce an edited copy" : `Produce to ${name}`,
    verb: "Produce",
    values: {
      topic: old?.original_topic ?? name,
      key: key.text,
      keyAs: key.encoding,
      value: value.text,
      valueAs: value.encoding,
      headers: old?.headers.map(headerLine).join("\n") ?? "",
      partition: "",
    },
    fields: (field, { keyAs, valueAs }) => [
      valueAs !== "null" && field("value", "Value", { rows: 5 }),
      sideBySide(
        keyAs !== "null" && field("key", "Key", { rows: 2, placeholder: "none" }),
        field("headers", "Headers", { rows: 2, placeholder: "name=value, one on each line" }),
      ),
      sideBySide(
        field("valueAs", "The value is", { options: ENCODINGS }),
        field("keyAs", "The key is", { options: ENCODINGS }),
        field("partition", "Partition", { placeholder: "by the key" }),
      ),
      old && field("topic", "Topic"),
    ],
    async plan({ topic, ...form }) {
      if (!topic || (form.valueAs === "schema" && !form.value)) return null;
      const hasKey = form.key || old?.key?.size_bytes === 0;
      const record = {
        key: hasKey ? await encoded(form.key, form.keyAs, `${topic}-key`, old?.key) : null,
        value: await encoded(form.value, form.valueAs, `${topic}-value`, old?.value),
        headers: headersIn(form.headers, old?.headers),
        partition: integer(form.partition),
      };
      return planned("POST topics/{topic}/records", { topic }, { records: [record] });
    },
  });
}

/** @type {(topic: string, shown: Api.Record[]) => void} */
export function resend(topic, shown) {
  const areDeadLetters = shown.every((record) => record.original_topic);
  // The list has the newest first, but each partition's records must arrive in their order.
  const records = shown.map(({ partition, offset }) => ({ partition, offset })).sort((a, b) => a.offset - b.offset);
  openChange({
    title: `Send ${plural(records.length, "record")} ${areDeadLetters ? "back" : "again"}`,
    verb: "Send",
    values: { back: areDeadLetters ? "on" : "", to: topic },
    fields: (field, { back }) => [
      areDeadLetters && field("back", "To the topic that the dead letter names", { type: "checkbox" }),
      !back && field("to", "To the topic"),
    ],
    plan: async ({ back, to }) =>
      back || to
        ? planned("POST topics/{topic}/resend", { topic }, back ? { records, to_original: true } : { records, to })
        : null,
  });
}

/** @type {(topic: string, question: Api.Search) => void} */
export function download(topic, question) {
  const url = (format = "") => urlOf("topics/{topic}/download", { topic, format, ...question });
  const start = (format = "") => {
    closeDialog();
    save(url(format));
  };
  openDialog(
    "Download what this search finds",
    html`
    <div class="stack">
      <p>A file has up to 100,000 records or 32 MiB. If the search has not ended by then, its name says "partial".</p>
      <div class="row">
        ${button("JSON lines", () => start("jsonl"), { look: "primary" })}${button("CSV", () => start("csv"))}
      </div>
      ${command(`curl ${quoted(new URL(url("jsonl"), location.href).href)}`)}
      <div class="row buttons">${button("Cancel", closeDialog)}</div>
    </div>`,
  );
}

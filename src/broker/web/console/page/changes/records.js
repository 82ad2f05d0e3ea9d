// Produces records, sends them again, and downloads them.

import { request, session, urlOf } from "../lib/api.js";
import { quoted } from "../lib/format.js";
import { html } from "../lib/html.js";
import { versionOf } from "../lib/registry.js";
import { address } from "../lib/route.js";
import { indented, pairs } from "../lib/text.js";
import { openChange, sideBySide } from "../ui/change.js";
import { command, save } from "../ui/code.js";
import { closeDialog, openDialog } from "../ui/dialog.js";
import { button } from "../ui/parts.js";
import { planSendBack } from "./dead-letters.js";
import { integer, planned } from "./plan.js";

/**
 * @typedef {object} SchemaChoice
 * @property {string} subject
 * @property {string | null} fromFile The Protobuf message that the broker's configuration names for the topic.
 * @property {string} [message] The one that the user names.
 */

const ENCODINGS = {
  text: "Text",
  schema: "JSON, encoded by schema",
  long: "Long",
  int: "Integer",
  base64: "Base64",
  null: "Null",
};

const LINE_END = /\r\n|\r|\n/g;

/**
 * How a key or a value appears in the form.
 * @type {(data: Api.Data | null) => {text: string, encoding: string}}
 */
function editable(data) {
  if (!data) return { text: "", encoding: "null" };
  if (["avro", "protobuf", "json_schema"].includes(data.format))
    return { text: indented(data.text), encoding: "schema" };
  if (data.format === "int" && data.size_bytes >= 4)
    return { text: data.text, encoding: data.size_bytes === 8 ? "long" : "int" };
  const isText = data.format === "text" || data.format === "json";
  return isText ? { text: data.text, encoding: "text" } : { text: data.base64 ?? "", encoding: "base64" };
}

/** @type {(text: string, encoding: string, old: Api.Data | null) => boolean} */
const isUnchanged = (text, encoding, old) => editable(old).text === text && editable(old).encoding === encoding;

/**
 * As Kafka's serializers write a number, in base64.
 * @type {(text: string, length: number) => string}
 */
function binaryNumber(text, length) {
  const fits = /^\s*-?\d+\s*$/.test(text) && BigInt.asIntN(8 * length, BigInt(text)) === BigInt(text);
  if (!fits) throw new Error(`"${text}" is not a whole number of ${length} bytes.`);
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigInt64(0, BigInt(text));
  return btoa(String.fromCharCode(...bytes.slice(-length)));
}

/**
 * A copy stays with its key's other records, because clients differ in how they choose a partition for a key.
 * @type {(old: Api.Record, from: string, to: string) => number | undefined}
 */
function homeOf(old, from, to) {
  if (to === from) return old.partition;
  return to === old.original_topic ? old.original_partition : undefined;
}

/**
 * What was not edited keeps its bytes.
 * @type {(text: string, encoding: string, schema: SchemaChoice, old?: Api.Data | null) => Promise<Api.Encoded | null>}
 */
async function encoded(text, encoding, { subject, fromFile, message }, old) {
  const hasOtherMessage = message && message !== old?.message;
  if (old && isUnchanged(text, encoding, old) && !hasOtherMessage) return { base64: old.base64 };
  if (encoding === "schema") {
    if (fromFile && !old?.schema_id) return { text, message: message ?? fromFile, original: old?.base64 };
    return {
      text,
      schema_id: old?.schema_id ?? (await versionOf(subject, "latest")).id,
      original: old?.base64,
      message,
    };
  }
  if (encoding === "long" || encoding === "int") return { base64: binaryNumber(text, encoding === "long" ? 8 : 4) };
  if (encoding === "base64") return { base64: text.replace(/\s/g, "") };
  if (encoding === "null") return null;
  return { text: old && editable(old).encoding === "text" ? withLineEndsOf(old, text) : text };
}

/**
 * A browser's field makes every line end a line feed. This refuses if an edit would change other bytes too.
 * @type {(old: Api.Data, text: string) => string}
 */
function withLineEndsOf(old, text) {
  const [lineEnd = "\n", ...others] = new Set(old.text.match(LINE_END));
  const isUtf8 = !old.text.includes("\ufffd") || new TextEncoder().encode(old.text).length === old.size_bytes;
  const refusal = (what = "") => new Error(`The original has ${what}, which text would change. Write it as Base64.`);
  if (others.length > 0 && text.includes("\n")) throw refusal("several kinds of line ends");
  if (!isUtf8 && text.includes("\ufffd")) throw refusal("bytes that are no UTF-8");
  return text.replace(LINE_END, lineEnd);
}

/** @type {(name: string, text: string) => string} The bytes of a header that is shown as hex, in base64. */
function fromHex(name, text) {
  const digits = text.replace(/\s/g, "");
  if (!/^([\da-f]{2})*$/i.test(digits))
    throw new Error(`The header ${name} is binary. Write each byte as 2 hex digits.`);
  return btoa(digits.replace(/../g, (byte) => String.fromCharCode(Number.parseInt(byte, 16))));
}

/** @param {Api.Header} header */
const headerLine = ({ name, value }) => `${name}=${value?.text ?? ""}`.replace(/[\r\n]/g, " ");

/** @type {(lines: string, old?: Api.Header[]) => Api.NewHeader[]} */
function headersIn(lines, old = []) {
  const unused = [...old];
  // Headers of one name can differ in their format.
  const changed = old.filter((header) => !lines.split("\n").includes(headerLine(header)));
  /** @type {(name: string, text: string) => Api.Encoded} What was binary stays so. */
  const edited = (name, text) => {
    const before = [...changed, ...old].find((header) => header.name === name)?.value;
    if (before?.format === "hex") return { base64: fromHex(name, text) };
    return before?.format === "int" ? { base64: binaryNumber(text, before.size_bytes) } : { text };
  };
  return lines.split("\n").flatMap(
    /** @returns {Api.NewHeader[]} */ (line) => {
      const at = unused.findIndex((header) => headerLine(header) === line);
      if (at < 0) return pairs(line).map(([name, text]) => ({ name, value: edited(name, text) }));
      return unused.splice(at, 1).map(({ name, value }) => ({ name, value: value && { base64: value.base64 } }));
    },
  );
}

/**
 * An empty key and value. They use the topic's schemas, because plain text would stop its consumers.
 * @param {string} topic
 * @param {(string | null)[]} messages
 */
async function blanks(topic, messages) {
  /** @type {string[]} */
  const subjects = session.get()?.registry
    ? await request("GET", address(["subjects"], { subjectPrefix: `${topic}-` })).catch(() => [])
    : [];
  return ["key", "value"].map((part, at) => ({
    text: "",
    encoding: messages[at] || subjects.includes(`${topic}-${part}`) ? "schema" : "text",
  }));
}

/** @type {(topic: Api.Topic, old?: Api.Record) => Promise<void>} */
export async function produce({ name, key_message: keyMessage, value_message: valueMessage }, old) {
  const [key, value] = old ? [editable(old.key), editable(old.value)] : await blanks(name, [keyMessage, valueMessage]);
  const newest =
    !old &&
    !valueMessage &&
    value.encoding === "schema" &&
    (await versionOf(`${name}-value`, "latest").catch(() => null));
  const isProtobuf = newest ? newest.schemaType === "PROTOBUF" : Boolean(old?.value?.message);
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
      message: old?.value?.message ?? "",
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
        field("partition", "Partition", { placeholder: old ? "that of its key" : "by the key" }),
      ),
      sideBySide(
        old && field("topic", "Topic"),
        isProtobuf && valueAs === "schema" && field("message", "Protobuf message", { placeholder: "the first one" }),
      ),
    ],
    async plan({ topic, ...form }) {
      if (!topic || (form.valueAs === "schema" && !form.value)) return null;
      const hasKey = form.key || old?.key?.size_bytes === 0;
      const keepsKey = old && isUnchanged(form.key, form.keyAs, old.key);
      const keySchema = { subject: `${topic}-key`, fromFile: keyMessage };
      const valueSchema = {
        subject: `${topic}-value`,
        fromFile: valueMessage,
        message: form.message.trim() || undefined,
      };
      const record = {
        key: hasKey ? await encoded(form.key, form.keyAs, keySchema, old?.key) : null,
        value: await encoded(form.value, form.valueAs, valueSchema, old?.value),
        headers: headersIn(form.headers, old?.headers),
        partition: integer(form.partition) ?? (keepsKey ? homeOf(old, name, topic) : undefined),
      };
      return planned("POST topics/{topic}/records", { topic }, { records: [record] });
    },
  });
}

const WAYS = {
  once: "Back to its original topic, unless it was sent back before",
  always: "Back to its original topic, in any case",
  copy: "To a topic of your choice, with all headers",
};

/** @type {(topic: string, record: Api.Record) => void} */
export function resend(topic, { partition, offset, original_topic: origin }) {
  const records = [{ partition, offset }];
  openChange({
    title: `Send 1 record ${origin ? "back" : "again"}`,
    verb: "Send",
    values: { way: origin ? "once" : "copy", to: topic },
    fields: (field, { way }) => [
      origin && field("way", "Where", { options: WAYS }),
      way === "copy" && field("to", "To the topic"),
    ],
    async plan({ way, to }) {
      if (way === "once") return planSendBack(topic, { q: `partition:${partition} offset:${offset}` });
      if (way === "always") return planned("POST topics/{topic}/resend", { topic }, { records, to_original: true });
      return to ? planned("POST topics/{topic}/resend", { topic }, { records, to }) : null;
    },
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

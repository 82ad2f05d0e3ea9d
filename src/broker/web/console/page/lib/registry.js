// Reads from the schema registry, whose REST API is Confluent's.

import { request } from "./api.js";
import { address } from "./route.js";
import { indented } from "./text.js";

/**
 * @typedef {object} Version
 * @property {string} subject
 * @property {number} version
 * @property {number} id
 * @property {string} schema
 * @property {"AVRO" | "PROTOBUF" | "JSON"} [schemaType] Avro if it is missing.
 * @property {{name: string, subject: string, version: number}[]} [references]
 */

/**
 * The address of a subject's route. Proxies and browsers change slashes and dots in a path, but not in a query.
 * @type {(root: string, subject: string, rest?: (string | number)[], query?: import("./route.js").Query) => string}
 */
export function subjectUrl(root, subject, rest = [], query = {}) {
  const isFragile = /[/\\]|^\.+$/.test(subject);
  return `${root}/${address([isFragile ? "-" : subject, ...rest], { ...query, pathSubject: isFragile && subject })}`;
}

/** @type {(signal?: AbortSignal) => Promise<string[]>} */
export const subjects = (signal) => request("GET", "subjects", undefined, signal);

/** @type {(subject: string, signal?: AbortSignal) => Promise<number[]>} */
export const versionsOf = (subject, signal) =>
  request("GET", subjectUrl("subjects", subject, ["versions"]), undefined, signal);

/** @type {(subject: string, version: number | "latest", signal?: AbortSignal) => Promise<Version>} */
export const versionOf = (subject, version, signal) =>
  request("GET", subjectUrl("subjects", subject, ["versions", version]), undefined, signal);

/**
 * The compatibility level of a subject, or the default.
 * @type {(subject: string | null, signal?: AbortSignal) => Promise<string>}
 */
export async function levelOf(subject, signal) {
  const url = subject === null ? "config" : subjectUrl("config", subject, [], { defaultToGlobal: true });
  /** @type {{compatibilityLevel?: string}} */
  const config = await request("GET", url, undefined, signal);
  return config.compatibilityLevel ?? (subject === null ? "BACKWARD" : levelOf(null, signal));
}

/** @param {{schema: string, schemaType?: string}} version */
export const schemaText = ({ schema, schemaType }) => (schemaType === "PROTOBUF" ? schema : indented(schema));

// Changes in the schema registry.

import { request, session } from "../lib/api.js";
import { plural, quoted, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { levelOf, schemaText, subjectUrl, versionsOf } from "../lib/registry.js";
import { go, link } from "../lib/route.js";
import { pairs } from "../lib/text.js";
import { openChange, sideBySide } from "../ui/change.js";
import { changedLines } from "../ui/code.js";
import { notice } from "../ui/parts.js";

/** @import { Version } from "../lib/registry.js" */

const LEVELS = {
  BACKWARD: "Backward: a new version reads records of the last one",
  BACKWARD_TRANSITIVE: "Backward transitive: it reads records of all older ones",
  FORWARD: "Forward: the last version reads records of a new one",
  FORWARD_TRANSITIVE: "Forward transitive: all older ones read them",
  FULL: "Full: backward and forward",
  FULL_TRANSITIVE: "Full transitive: both, with all older ones",
  NONE: "None: every change is allowed",
};

/**
 * A request to the registry, and the same with curl.
 * @param {string} method
 * @param {string} url
 * @param {object | undefined} body
 * @param {string} done
 * @param {string} [next] The view that follows.
 */
function planned(method, url, body, done, next) {
  const { user, can_log_out: isLoggedIn } = session.get() ?? {};
  const line = ["curl", "-X", method, new URL(url, location.href).href];
  if (user && isLoggedIn) line.push("--user", user.replace(/^User:/, ""));
  if (body) line.push("--json", JSON.stringify(body));
  const apply = async () => {
    await request(method, url, body);
    if (next) go(next);
    return done;
  };
  return { command: line.map(quoted).join(" "), apply };
}

/** @param {string} text */
const referencesIn = (text) =>
  pairs(text).map(([name, target]) => {
    const [, subject, version] = target.trim().match(/^(.+):(-?\d+)$/) ?? [];
    if (!subject) throw new Error(`Write the reference ${name} as name=subject:version.`);
    return { name, subject, version: Number(version) };
  });

/** @param {Version} [old] */
export const registerSchema = (old) =>
  openChange({
    title: old ? `New version of ${old.subject}` : "New schema",
    verb: "Register",
    values: {
      subject: old?.subject ?? "",
      schemaType: old?.schemaType ?? "AVRO",
      schema: old ? schemaText(old) : "",
      references:
        old?.references?.map(({ name, subject, version }) => `${name}=${subject}:${version}`).join("\n") ?? "",
    },
    fields: (field) => [
      !old &&
        sideBySide(
          field("subject", "Subject", { help: "TOPIC-value or TOPIC-key, for most clients" }),
          field("schemaType", "Format", { options: { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" } }),
        ),
      field("schema", "Schema", { rows: 12 }),
      field("references", "References", { rows: 1, placeholder: "name=subject:version, one on each line" }),
    ],
    async plan({ subject, schemaType, schema, references }) {
      if (!subject || !schema.trim()) return null;
      const url = subjectUrl("subjects", subject, ["versions"]);
      const body = { schemaType, schema, references: referencesIn(references) };
      /** @type {{is_compatible: boolean, messages?: string[]}} */
      const check = await request(
        "POST",
        subjectUrl("compatibility/subjects", subject, ["versions"], { verbose: true }),
        body,
      );
      if (!check.is_compatible) {
        const reasons = check.messages?.filter((reason) => !/^\{(oldSchema|validateFields)/.test(reason));
        return {
          preview: notice(
            "warning",
            "Not compatible.",
            reasons?.map((reason) => html`<p>${reason}</p>`),
          ),
        };
      }
      const lines =
        old && html`<details><summary>Changes</summary>${changedLines(schemaText(old), schemaText(body))}</details>`;
      const preview = [notice("good", "Compatible.", `It fits the rules of ${subject}.`), lines];
      return { preview, ...planned("POST", url, body, "Registered the schema.", link(["schemas", subject])) };
    },
  });

/** @param {string | null} subject Null sets the default. */
export const setCompatibility = async (subject) => {
  const old = await levelOf(subject);
  openChange({
    title: subject === null ? "Default compatibility" : `Compatibility of ${subject}`,
    verb: "Save",
    values: { compatibility: old },
    fields: (field) => field("compatibility", "Level", { options: LEVELS }),
    plan: async (body) => ({
      preview: notice("note", `From ${words(old)} to ${words(body.compatibility)}.`, "Existing versions stay."),
      ...planned("PUT", subject === null ? "config" : subjectUrl("config", subject), body, "Saved the compatibility."),
    }),
  });
};

/** @param {Version} shown */
export const deleteSchema = ({ subject, version }) =>
  openChange({
    title: `Delete from ${subject}`,
    verb: "Delete",
    danger: true,
    confirm: subject,
    values: { what: "version" },
    fields: (field) => field("what", "What", { options: { version: `Version ${version}`, all: "All versions" } }),
    async plan({ what }) {
      const doomed = async () => (what === "all" ? versionsOf(subject) : [version]);
      const previewed = await doomed();
      const gone = plural(previewed.length, "version");
      const url = subjectUrl("subjects", subject, what === "all" ? [] : ["versions", version]);
      const { command, apply } = planned("DELETE", url, undefined, `Deleted ${gone}.`, link(["schemas"]));
      return {
        preview: notice("warning", `Deletes ${gone}.`, "The ids stay, so existing records can still be read."),
        command,
        async apply() {
          if (`${await doomed()}` !== `${previewed}`)
            throw new Error("The subject's versions have changed since the preview. Open this dialog again.");
          return apply();
        },
      };
    },
  });

// The schema registry: subjects, their versions, and what each version changed.

import { deleteSchema, registerSchema, setCompatibility } from "../changes/schemas.js";
import { isWritable, useLoad } from "../lib/api.js";
import { plural, words } from "../lib/format.js";
import { html } from "../lib/html.js";
import { levelOf, schemaText, subjects, versionOf, versionsOf } from "../lib/registry.js";
import { link, route, setQuery } from "../lib/route.js";
import { changedLines, coloured, copy } from "../ui/code.js";
import { loaded } from "../ui/loaded.js";
import { button, facts, figures, filter, heading, matches, menu, quiet, row, rowLink, section } from "../ui/parts.js";
import { table } from "../ui/table.js";

const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };

/**
 * The registry has no list with this, short of all schemas. So each visible row asks.
 * @param {{subject: string}} props
 */
function Newest({ subject }) {
  const { data, isLoading } = useLoad((signal) => versionOf(subject, "latest", signal), [subject], 0);
  const text = data && `${FORMATS[data.schemaType ?? "AVRO"]}, version ${data.version}, id ${data.id}`;
  return html`<span aria-busy=${isLoading}>${text}</span>`;
}

export function Subjects() {
  const actions = isWritable() && [
    button("Default compatibility", () => setCompatibility(null), { key: "c" }),
    button("New schema", () => registerSchema(), { key: "n", look: "primary" }),
  ];
  return [
    heading("Schemas", { actions }),
    loaded(useLoad(subjects, []), (names) => [
      row(filter("Filter subjects"), quiet(plural(names.length, "subject"))),
      table({
        label: "Subjects",
        main: true,
        pageRows: 25,
        rows: names.filter((name) => matches(name)),
        id: (name) => name,
        none: `No schemas yet. Give your clients schema.registry.url=${new URL(".", location.href).href.slice(0, -1)}`,
        columns: [
          { title: "Subject", value: (name) => name, cell: (name) => rowLink(link(["schemas", name]), name) },
          { title: "Newest", cell: (name) => html`<${Newest} subject=${name} />`, look: "fill" },
        ],
      }),
    ]),
  ];
}

/**
 * @param {string} subject
 * @param {AbortSignal} signal
 */
async function loadSubject(subject, signal) {
  const { query } = route.get();
  const [versions, level] = await Promise.all([versionsOf(subject, signal), levelOf(subject, signal)]);
  const existing = (wanted = "") => versions.find((version) => version === Number(wanted));
  const shown = await versionOf(subject, existing(query.version) ?? "latest", signal);
  const otherVersion = existing(query.against) ?? versions.findLast((version) => version < shown.version);
  return { versions, level, shown, other: otherVersion ? await versionOf(subject, otherVersion, signal) : null };
}

/** @param {{name: string}} props */
export function Subject({ name }) {
  const state = useLoad((signal) => loadSubject(name, signal), [route.get().query], 0);
  const { data } = state;
  const actions = data &&
    isWritable() && [
      button("Delete", () => deleteSchema(data.shown), { key: "D" }),
      button("Compatibility", () => setCompatibility(name), { key: "c" }),
      button("New version", () => registerSchema(data.shown), { key: "n", look: "primary" }),
    ];
  const content = loaded(state, ({ versions, level, shown, other }) => {
    const text = schemaText(shown);
    const options = (label = "") => Object.fromEntries(versions.map((version) => [version, `${label} ${version}`]));
    const references = (shown.references ?? []).map(({ name: imported, subject, version }) =>
      facts([[imported, html`<a href=${link(["schemas", subject], { version })}>${subject}, version ${version}</a>`]]),
    );
    return html`
      ${figures({
        Format: FORMATS[shown.schemaType ?? "AVRO"],
        Id: shown.id,
        Versions: versions.length,
        Compatibility: words(level),
      })}
      ${references.length > 0 && section("References", references)}
      <div class="columns">
        <div class="stack">
          ${row(
            menu("Version", `${shown.version}`, options("Version"), (version) => setQuery({ version, against: null })),
            button("Copy", () => copy(text), { key: "y" }),
          )}
          <pre>${shown.schemaType === "PROTOBUF" ? text : coloured(text)}</pre>
        </div>
        ${
          other &&
          html`
          <div class="stack">
            ${row(
              menu("Compare with", `${other.version}`, options("Changes since version"), (against) =>
                setQuery({ against }),
              ),
            )}
            ${changedLines(schemaText(other), text)}
          </div>`
        }
      </div>`;
  });
  return [heading(name, { parent: "Schemas", actions }), content];
}

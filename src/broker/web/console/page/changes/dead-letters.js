// Sends all dead letters that a search finds back, slice by slice. The broker notes which it has sent.

import { reasonOf, request, urlOf } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { openChange } from "../ui/change.js";
import { quiet, row } from "../ui/parts.js";
import { planOf } from "./plan.js";

/** @type {(topic: string, search: Api.SendBack) => Promise<import("../ui/change.js").Plan>} */
export async function planSendBack(topic, search) {
  /** @type {(body: Api.SendBack) => Promise<Api.Change & {progress: Api.Progress}>} */
  const ask = (body) => request("POST", urlOf("topics/{topic}/send-back", { topic, dry_run: !body.cursor }), body);
  const dryRun = await ask(search);
  // Any producer can forge a letter's topic, so only those of the preview get letters.
  const { targets, remaining: total } = dryRun.progress;

  // After a failure, the same button goes on from here.
  let { progress } = dryRun;
  let sent = 0;
  let leftOut = 0;
  let skipped = 0;
  /** @type {Set<string>} */
  const skippedTopics = new Set();
  return planOf(dryRun, async ({ show, signal }) => {
    // The dialog stays open after a run that has skipped letters.
    if (!progress.cursor) throw new Error("Nothing more was sent. To send the skipped letters, name their topics.");

    while (progress.cursor && !signal.aborted) {
      const bar = html`<progress aria-label="Sent" value=${total - progress.remaining} max=${total} />`;
      show(row(bar, `${count(sent)} sent, ${plural(progress.remaining, "offset")} to go`));
      ({ progress } = await ask({ ...search, targets, cursor: progress.cursor }));
      sent += progress.sent;
      leftOut += progress.left_out;
      skipped += progress.skipped;
      for (const name of progress.skipped_topics) skippedTopics.add(name);
    }

    const rest = leftOut > 0 ? `, and left out ${plural(leftOut, "record")}` : "";
    const report = `sent ${plural(sent, "dead letter")} back${rest}.`;
    if (skipped === 0) return `${progress.cursor ? "Stopped" : "Done"}: ${report}`;

    // As a failure, it stays in the dialog until the user has read it.
    show(null);
    const ending = progress.cursor ? "It was stopped, and letters remain. " : "";
    throw new Error(`${ending}It ${report} ${skipReport(skipped, [...skippedTopics])}`);
  });
}

const MAX_NAMES = 20;

/** @type {(skipped: number, topics: string[]) => string} */
const skipReport = (skipped, topics) =>
  `It skipped ${plural(skipped, "dead letter")} for topics that the preview did not list, or that you cannot write ` +
  `to: ${topics.slice(0, MAX_NAMES).join(", ")}${topics.length >= MAX_NAMES ? ", …" : ""}. ` +
  "If you trust these letters, name their topics and send again.";

const UNCONFIRMED = { "": "Choose…", send: "Send: they may arrive twice", skip: "Skip: they may be missing" };

/** @type {(topic: string, search: Api.SendBack) => void} */
export function sendBack(topic, search) {
  let mustChoose = false;
  /** @param {unknown} error */
  const noteQuestion = (error) => {
    mustChoose ||= reasonOf(error).includes("Set unconfirmed");
    throw error;
  };

  openChange({
    title: search.q ? "Send back all that this search finds" : "Send all dead letters back",
    verb: "Send",
    values: { choice: "", topics: "" },
    fields: (field) => [
      quiet("The oldest go first, and those that were sent before stay. You can stop, and go on later."),
      field("topics", "Only to these topics", { help: "Empty: to those that the preview lists." }),
      mustChoose && field("choice", "Unconfirmed letters", { options: UNCONFIRMED }),
    ],
    async plan({ choice, topics }) {
      const unconfirmed = /** @type {Api.SendBack["unconfirmed"]} */ (choice || undefined);
      const targets = topics.match(/[^\s,]+/g) ?? undefined;
      const { apply, ...plan } = await planSendBack(topic, { ...search, unconfirmed, targets });
      return { ...plan, apply: apply && ((work) => apply(work).catch(noteQuestion)) };
    },
  });
}

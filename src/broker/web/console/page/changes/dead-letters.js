// Sends all dead letters that a search finds back, slice by slice. The broker notes which it has sent.

import { reasonOf, request, urlOf } from "../lib/api.js";
import { count, plural } from "../lib/format.js";
import { html } from "../lib/html.js";
import { openChange } from "../ui/change.js";
import { quiet, row } from "../ui/parts.js";
import { planOf } from "./plan.js";

/** @type {(topic: string, search: Api.SendBack) => Promise<import("../ui/change.js").Plan>} */
export async function planSendBack(topic, search) {
  /** @type {(cursor?: string) => Promise<Api.Change & {progress: Api.Progress}>} */
  const ask = (cursor) =>
    request("POST", urlOf("topics/{topic}/send-back", { topic, dry_run: !cursor }), { ...search, cursor });
  const dryRun = await ask();
  const total = dryRun.progress.remaining;

  // After a failure, the same button goes on from here.
  let { progress } = dryRun;
  let sent = 0;
  let leftOut = 0;
  return planOf(dryRun, async ({ show, signal }) => {
    while (progress.cursor && !signal.aborted) {
      const bar = html`<progress aria-label="Sent" value=${total - progress.remaining} max=${total} />`;
      show(row(bar, `${count(sent)} sent, ${plural(progress.remaining, "offset")} to go`));
      ({ progress } = await ask(progress.cursor));
      sent += progress.sent;
      leftOut += progress.left_out;
    }

    const rest = leftOut > 0 ? `, and left out ${plural(leftOut, "record")}` : "";
    return `${progress.cursor ? "Stopped" : "Done"}: sent ${plural(sent, "dead letter")} back${rest}.`;
  });
}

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
    values: { choice: "" },
    fields: (field) => [
      quiet("The oldest go first, and those that were sent before stay. You can stop, and go on later."),
      mustChoose && field("choice", "Unconfirmed letters", { options: UNCONFIRMED }),
    ],
    async plan({ choice }) {
      const unconfirmed = /** @type {Api.SendBack["unconfirmed"]} */ (choice || undefined);
      const { apply, ...plan } = await planSendBack(topic, { ...search, unconfirmed });
      return { ...plan, apply: apply && ((work) => apply(work).catch(noteQuestion)) };
    },
  });
}

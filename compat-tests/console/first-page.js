// Prints the milliseconds until a browser with an empty cache draws the overview: `node first-page.js URL`.
// scripts/bench/features/console.py runs it.

import { cleanUp } from "./broker.js";
import { launch } from "./browser.js";

const ROUNDS = 9;

/** Runs in the browser, before the page's own code. */
function watch() {
  new MutationObserver((_, observer) => {
    if (!document.querySelector("tbody a")) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => console.info(performance.now())));
  }).observe(document, { childList: true, subtree: true });
}

try {
  const timesMs = [];
  for (let round = 0; round < ROUNDS; round++) {
    const page = await (await launch()).newPage();
    await page.addInitScript(watch);
    const [line] = await Promise.all([page.waitForEvent("console"), page.goto(process.argv[2])]);
    timesMs.push(Number(line.text()));
    await page.close();
  }
  console.log(JSON.stringify(timesMs));
} finally {
  await cleanUp();
}

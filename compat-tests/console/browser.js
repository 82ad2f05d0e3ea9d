// Drives Chromium as a visitor would, and notes everything that the page must never do.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { cleanups, LIMIT_MS } from "./broker.js";
import { startProxy } from "./proxy.js";

const LOOKS = /** @type {const} */ ([
  { width: 390, colorScheme: "light" },
  { width: 1280, colorScheme: "dark" },
  { width: 1280, colorScheme: "light" },
]);

/** @type {import("playwright-core").Browser | undefined} */
let browser;

export async function launch() {
  if (!browser) {
    const executablePath = process.env.CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"]).toString().trim();
    browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
    cleanups.push(() => browser?.close());
  }
  return browser;
}

/** @type {(url: string, options?: import("playwright-core").BrowserContextOptions) => Promise<Visitor>} */
export async function visit(url, options = {}) {
  const proxy =
    process.env.OTTLA_PAGE_FROM_DISK && url.split("/").length === 4 ? await startProxy(url, { fromDisk: true }) : null;
  const page = await (await launch()).newPage({
    viewport: { width: 1280, height: 800 },
    timezoneId: "Europe/Prague",
    ...options,
  });
  page.setDefaultTimeout(LIMIT_MS);
  cleanups.push(
    () => proxy?.close(),
    () => page.close(),
  );
  return new Visitor(page, proxy?.url ?? url);
}

export class Visitor {
  /** @type {string[]} */
  #faults = [];

  /**
   * @param {import("playwright-core").Page} page
   * @param {string} url
   */
  constructor(page, url) {
    this.page = page;
    this.url = url;
    page.on("pageerror", (error) => this.#faults.push(`${error.stack}`));
    // Breaches of the content security policy arrive here too.
    page.on("console", (line) => line.type() === "error" && this.#faults.push(`${line.text()} ${line.location().url}`));
    page.on("request", (request) => request.url().startsWith(url) || this.#faults.push(`asks ${request.url()}`));
  }

  /** @param {RegExp} [expected] Chromium logs each refused request as an error. */
  assertNoFaults(expected) {
    assert.deepEqual(
      this.#faults.splice(0).filter((fault) => !expected?.test(fault)),
      [],
    );
  }

  /** Opens a view anew, and waits until it has its data. */
  async open(view = "") {
    if (this.page.url().startsWith(this.url) && (await this.page.locator(".shell").count())) {
      await this.page.goto(`${this.url}#/nowhere`);
      await this.sees("no view with this address");
    }
    await this.page.goto(`${this.url}#/${view}`);
    await this.sees(/^(?!Not found)./, "h1");
    await this.settled();
  }

  async settled() {
    await this.page.locator("body:has(main):not(:has([aria-busy=true]))").waitFor();
  }

  /** @type {(text: string | RegExp, within?: string) => Promise<void>} */
  async sees(text, within = "body") {
    await this.page
      .locator(within, { hasText: text })
      .first()
      .waitFor()
      .catch(async () => {
        assert.fail(
          `no ${text} in ${within}:\n${(await this.page.innerText("body")).replace(/\s+/g, " ").slice(-1500)}\n${this.#faults}`,
        );
      });
  }

  /** @param {string[]} keys */
  async press(...keys) {
    for (const key of keys) await this.page.keyboard.press(key);
  }

  /** Types into the field that has the focus, as soon as one has it. */
  async type(text = "") {
    await this.page.locator("input:focus, textarea:focus").waitFor();
    await this.page.keyboard.insertText(text);
  }

  async click(name = "") {
    await this.page.getByRole("button", { name, exact: true }).last().click();
  }

  /** @param {Record<string, string>} values By the labels of their fields. */
  async fill(values) {
    for (const [label, value] of Object.entries(values)) {
      const field = this.page.getByLabel(label, { exact: true }).and(this.page.locator("input, textarea, select"));
      if (await field.evaluate((element) => element.tagName === "SELECT")) await field.selectOption(value);
      else await field.fill(value);
    }
  }

  /**
   * Checks the command of the open change, and sends it by key.
   * @param {RegExp} command
   */
  async submit(command) {
    await this.sees(command, "dialog form[aria-busy=false]:not(:has(button:disabled)) .command");
    await this.press("Control+Enter");
    await this.sees(/./, "body:not(:has(dialog))");
  }

  /** Checks what is on the screen in each look. OTTLA_PICTURES names a folder for pictures of them. */
  async inspect(name = "") {
    const { page } = this;
    await this.settled();
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
    const found = [...((await page.innerText("body")).match(/\bNaN\b|undefined|\[object |\u202e/g) ?? [])];
    for (const { width, colorScheme } of LOOKS) {
      await page.setViewportSize({ width, height: 800 });
      await page.emulateMedia({ colorScheme });
      const look = `${name}-${width}-${colorScheme}`;
      if (process.env.OTTLA_PICTURES) await page.screenshot({ path: `${process.env.OTTLA_PICTURES}/${look}.png` });
      found.push(...(await page.evaluate(flaws, colorScheme === "dark")).map((flaw) => `${look}: ${flaw}`));
    }
    assert.deepEqual(found, []);
  }
}

/**
 * Runs in the browser.
 * @param {boolean} onlyColours
 */
async function flaws(onlyColours) {
  const checker = /** @type {typeof axe} */ (Reflect.get(window, "axe"));
  // Later rows are like the first ones, and would take most of the time.
  const { violations } = await checker.run(
    { exclude: ["tbody tr:nth-child(n+9)"] },
    {
      preload: false,
      resultTypes: ["violations"],
      ...(onlyColours && { runOnly: ["color-contrast", "link-in-text-block"] }),
    },
  );
  const tooWide = [...document.querySelectorAll("html, dialog, .record")].filter(
    (box) => box.scrollWidth > box.clientWidth,
  );
  return [
    ...violations.map(({ id, nodes: [node] }) => `${id}: ${node.html} ${node.failureSummary}`),
    ...tooWide.map((box) => `${box.tagName} scrolls sideways`),
    ...[...document.querySelectorAll("img[src=x]")].map(() => "text has become markup"),
  ];
}

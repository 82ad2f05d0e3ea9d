// Every view in every look, on a broker with many topics and awkward records.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { after, afterEach, test } from "node:test";
import { cleanUp, cleanups, framed, PROGRAM, ROOT, run, startBroker } from "./broker.js";
import { visit } from "./browser.js";
import { startProxy } from "./proxy.js";
import { openShop } from "./shop.js";

const TOPICS = Number(process.env.OTTLA_TEST_TOPICS ?? 10_000);
const MARKUP = "<img src=x onerror=alert(1)>";
const ODD_GROUP = `../${MARKUP}?#%\u202e${"long".repeat(30)}`;
const PYTHON = execFileSync(`${ROOT}compat-tests/python/venv.sh`).toString().trim();
/** KafkaJS has only classic groups. */
const NEWER_GROUPS = `
import sys
from confluent_kafka import Consumer, ShareConsumer
server = {"bootstrap.servers": sys.argv[1]}
members = [ShareConsumer(server | {"group.id": "queue"}),
           Consumer(server | {"group.id": "planner", "group.protocol": "consumer"})]
for member in members: member.subscribe(["shipments"])
while True:
    for member in members: member.poll(0.5)
`;
const LARGE = "9007199254740993";
const HUGE = Buffer.alloc(10_000_000, "ten megabytes ");

const broker = await startBroker({ "message.max.bytes": 20_000_000 });
const visitor = await visit(broker.url);
const { page } = visitor;
after(cleanUp);
afterEach(() => visitor.assertNoFaults());

async function writeOddRecords() {
  const schema = { type: "record", name: "Odd", fields: [{ name: "id", type: "long" }] };
  const id = await broker.register("odd-value", schema);
  await broker.register("odd-value", {
    ...schema,
    fields: [...schema.fields, { name: "note", type: "string", default: MARKUP }],
  });
  const messages = [
    { key: MARKUP, value: `${MARKUP}\u202e\0`, headers: { [MARKUP]: MARKUP } },
    { key: "json", value: `{"id":${LARGE},"empty":[],"text":"a\\"{,"}` },
    { key: "avro", value: framed(id, [0x82, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x20]) },
    { key: "broken", value: framed(id, [0xff, 0xff]) },
    { key: "huge", value: HUGE },
    { key: "=1+1", value: null },
  ];
  const producer = await broker.producer(MARKUP);
  for (const message of messages) await producer.send({ topic: "odd", messages: [message] });
  for (const key of ["undone", "pending"]) {
    const transaction = await (await broker.producer("bank", `${key} ${MARKUP}`)).transaction();
    await transaction.send({ topic: "odd", messages: [{ key, value: key }] });
    if (key === "undone") await transaction.abort();
  }
}

test("an empty broker shows a command that sends the first record", async () => {
  await visitor.open();
  await visitor.inspect("empty");
  const line = await page.locator(".command pre").first().innerText();
  run("sh", ["-c", line.replace("| ottla ", '| "$0" '), PROGRAM]);
  await page.getByRole("link", { name: "letters", exact: true }).click();
  await visitor.sees("Dearest", "tbody");
});

test(`the list has ${TOPICS} topics, with pages, a filter and an order`, async () => {
  await openShop(broker, 0.02);
  await writeOddRecords();
  const admin = await broker.admin();
  await admin.setOffsets({ groupId: ODD_GROUP, topic: "letters", partitions: [{ partition: 0, offset: "0" }] });
  run(PYTHON, ["-c", NEWER_GROUPS, broker.address]);
  const topics = Array.from({ length: TOPICS }, (_, at) => ({ topic: `tenant-${`${at}`.padStart(5, "0")}` }));
  while (topics.length > 0)
    await admin.createTopics({ topics: topics.splice(0, 1000), waitForLeaders: false, timeout: 60_000 });
  await visitor.open("topics");
  await visitor.click("Size");
  await visitor.sees("odd", "tbody tr:first-child");
  await visitor.open("topics?q=tenant");
  await visitor.sees(`1 to 100 of ${TOPICS.toLocaleString("en")}`);
  await visitor.press(".");
  await visitor.sees("tenant-00100", "tbody tr:first-child");
  await visitor.press("/");
  await visitor.type("t-00142");
  await visitor.sees("tenant-00142", "tbody tr:only-child");
  await visitor.press("ArrowDown", "Enter");
  await visitor.sees("Send the first record");
});

/** A name, an address, what the view must show, and the key of a dialog. */
const VIEWS = [
  ["topics", "topics", "page-views"],
  ["messages", "topics/orders", "customer-"],
  ["record", "topics/odd?record=0-0&value_format=text", `${MARKUP}‹U+202E›␀`],
  ["partitions", "topics/orders?tab=partitions", "End offset"],
  ["topic-groups", "topics/payments?tab=groups", "fraud-check"],
  ["topic-configuration", "topics/orders?tab=configuration", "7 days"],
  ["odd-group", `groups/${encodeURIComponent(ODD_GROUP)}`, "letters"],
  ["members", "groups/analytics?tab=members", "searches"],
  ["clients", "clients", MARKUP],
  ["transactions", "transactions", `pending ${MARKUP}`],
  ["schemas", "schemas", "Avro, version 2"],
  ["schema", "schemas/odd-value", `+ "default": "${MARKUP}"`],
  ["brokers", "brokers", "ottla-console-"],
  ["configuration", "configuration", "20 MB"],
  ["quotas", "configuration?tab=quotas", "No quotas"],
  ["produce", "topics/letters", "command line", "p"],
  ["reset", "groups/tracking", "Not possible now", "o"],
  ["keys", "transactions", "Next row", "?"],
  ["palette", "transactions", "g t", "Control+k"],
  ["groups", "groups", "share"],
  ["share-group", "groups/queue", "shipments"],
  ["flow", "flow", "storefront"],
  ["group", "groups/invoices", "Next record"],
  ["overview", "", "Latency of writes"],
];
for (const [name, address, text, key] of VIEWS) {
  test(`the view ${name}`, async () => {
    await visitor.open(address);
    if (key) await visitor.press(key);
    await visitor.sees(text, key ? "dialog" : "main");
    await visitor.inspect(name);
  });
}

test("the flow and the overview show the group that is stuck", async () => {
  await visitor.open("flow");
  await visitor.sees("invoices", ".flow a.bad");
  await visitor.press("g", "o");
  await visitor.sees("invoices", ".notice");
});

test("records are decoded exactly, or say why not", async () => {
  await visitor.open("topics/odd?oldest=true");
  await visitor.sees(/undone\s*aborted/, "tr");
  await visitor.sees(/pending\s*not committed/, "tr");
  await visitor.press("j", "j", "Enter");
  await visitor.sees(LARGE, ".record");
  assert.equal(
    await page.locator(".record pre").last().innerText(),
    `{\n  "id": ${LARGE},\n  "empty": [],\n  "text": "a\\"{,"\n}`,
  );
  await visitor.press("j");
  await visitor.sees(new RegExp(`Avro.*"id": ${LARGE}`, "s"), ".record");
  await visitor.press("j");
  await visitor.sees(/Not decoded.*ff ff/s, ".record");
  await visitor.inspect("broken");
  await visitor.press("j");
  await visitor.sees("only the beginning", ".record");
  const [file] = await Promise.all([page.waitForEvent("download"), page.getByLabel("Save the value").click()]);
  assert(readFileSync(await file.path()).equals(HUGE));
});

test("the search line finds records, and the download has the same", async () => {
  await visitor.open("topics/odd");
  for (const [line, key] of [
    [`.id=${LARGE} -key:json`, "avro"],
    ["value:onerror from:1h", MARKUP],
    ["is:tombstone", "=1+1"],
  ]) {
    await visitor.press("/");
    await visitor.type(line);
    await visitor.press("Enter");
    await visitor.sees(key, "tbody tr:only-child");
  }
  await visitor.press("d");
  const [file] = await Promise.all([page.waitForEvent("download"), visitor.click("CSV")]);
  assert.match(readFileSync(await file.path(), "utf8"), /^[^\n]+\n[^\n]*'=1\+1[^\n]*\n$/);
  await visitor.open("topics/odd?q=offset:many");
  await visitor.sees("Not understood");
  visitor.assertNoFaults(/400.*search/);
});

test("a new visitor gets the first page", async (context) => {
  const guest = await visit(broker.url);
  await guest.page.addInitScript(() => {
    const note = () => document.querySelector(".figures") && performance.mark("shown");
    new MutationObserver(note).observe(document, { childList: true, subtree: true });
  });
  await guest.open();
  const ms = await guest.page.evaluate(() => performance.getEntriesByName("shown")[0].startTime);
  context.diagnostic(`the first page with ${TOPICS} topics took ${Math.round(ms)} ms`);
  guest.assertNoFaults();
  await guest.page.close();
});

test("it works below a path", async () => {
  const proxy = await startProxy(broker.url, { fromDisk: Boolean(process.env.OTTLA_PAGE_FROM_DISK) });
  cleanups.push(proxy.close);
  const guest = await visit(proxy.url);
  await guest.open("schemas");
  await guest.sees("odd-value");
  await guest.open("topics/letters");
  await guest.press("p");
  await guest.type("through the proxy");
  await guest.submit(/letters/);
  await guest.sees("through the proxy", "tbody");
  guest.assertNoFaults();
});

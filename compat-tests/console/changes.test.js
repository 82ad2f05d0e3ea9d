// Each change is made in the browser, and checked with a Kafka client. The daily ones use keys alone.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import kafkajs from "kafkajs";
import { cleanUp, cleanups, eventually, framed, startBroker } from "./broker.js";
import { visit } from "./browser.js";
import { startProxy } from "./proxy.js";

const { TOPIC, BROKER } = kafkajs.ConfigResourceTypes;
const broker = await startBroker({ "node.id": 1 });
const [admin, producer, visitor] = await Promise.all([broker.admin(), broker.producer(), visit(broker.url)]);
const { page } = visitor;
after(cleanUp);
// A form that is half filled in may be refused.
afterEach(() => visitor.assertNoFaults(/status of 4.*dry_run/));

async function configOf(name = "", key = "", type = TOPIC) {
  const { resources } = await admin.describeConfigs({
    includeSynonyms: false,
    resources: [{ type, name, configNames: [key] }],
  });
  return resources[0].configEntries[0].configValue;
}
const partitionsOf = async (topic = "") =>
  (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions.length;
const offsetOf = async (groupId = "") => (await admin.fetchOffsets({ groupId }))[0].partitions[0].offset;
const write = (topic = "", length = 1) =>
  producer.send({ topic, messages: Array.from({ length }, (_, at) => ({ value: `record ${at}` })) });

async function jumpTo(name = "") {
  await visitor.open("transactions");
  await visitor.press("Control+k");
  await visitor.type(name);
  await visitor.press("Enter");
  await visitor.sees(name, "h1");
  await visitor.settled();
}

async function editKey(key = "") {
  await visitor.sees("Only changed");
  await visitor.press("/");
  await visitor.type(key);
  await visitor.sees(key, "tbody tr:only-child");
  await visitor.press("ArrowDown", "Enter");
}

test("by keys: create, configure, grow and copy a topic", async () => {
  await visitor.open();
  await visitor.press("n");
  await visitor.type("no spaces");
  await visitor.sees("Not possible", "dialog");
  await visitor.press("Control+a");
  await visitor.type("diary");
  await visitor.press("Tab", "3");
  await visitor.sees("--partitions 3", "dialog");
  assert(!(await admin.listTopics()).includes("diary"));
  await visitor.submit(/topics.*--create/);
  assert.equal(await partitionsOf("diary"), 3);

  await visitor.sees("Messages", ".tabs");
  await visitor.press("4");
  await editKey("max.message.bytes");
  await visitor.type("5000");
  await visitor.submit(/max.message.bytes=5000/);
  assert.equal(await configOf("diary", "max.message.bytes"), "5000");

  await visitor.press("3");
  await visitor.sees("Add partitions");
  await visitor.press("a");
  await visitor.submit(/--partitions 4/);
  await visitor.sees("3", "tbody tr:nth-child(4)");
  await visitor.press("C");
  await visitor.type("notebook");
  // This does not wait for the preview.
  await visitor.press("Enter");
  await visitor.sees("notebook", "h1");
  assert.deepEqual([await partitionsOf("notebook"), await configOf("notebook", "max.message.bytes")], [4, "5000"]);
});

test("configure a broker, and go back to the default", async () => {
  const key = "log.cleaner.delete.retention.ms";
  await visitor.open("configuration");
  await editKey(key);
  await visitor.type("7200000");
  await visitor.submit(/--add-config/);
  await eventually(async () => assert.equal(await configOf("1", key, BROKER), "7200000"));
  await visitor.sees("7200000", "tbody");
  await visitor.click(key);
  await page.getByLabel("Go back to the default").check();
  await visitor.submit(/--delete-config/);
  await eventually(async () => assert.equal(await configOf("1", key, BROKER), "86400000"));
});

test("by keys: produce", async () => {
  await admin.createTopics({ topics: [{ topic: "letters" }] });
  await jumpTo("letters");
  await visitor.press("p");
  for (const text of ["Liebste 🪲", "felice", "city=Prague\nsum=1=1"]) {
    await visitor.type(text);
    await visitor.press("Tab");
  }
  await visitor.submit(/letters/);
  await visitor.sees("Liebste", "tbody");
  const [{ key, value, headers }] = await broker.read("letters", 1);
  assert.deepEqual([key, value, headers?.city, headers?.sum].map(String), ["felice", "Liebste 🪲", "Prague", "1=1"]);
});

test("by keys: send again, and edit a copy without a change to the other bytes", async () => {
  const kept = {
    key: Buffer.from([255, 0, 200]),
    headers: { raw: Buffer.from([254, 1]), lines: Buffer.from("a\r\nb") },
  };
  await producer.send({ topic: "copies", messages: [{ ...kept, value: '{ "a" : 1.0 }' }] });
  await jumpTo("copies");
  await visitor.press("j", "Enter");
  await visitor.sees("Send again");
  await visitor.press("s");
  await visitor.submit(/copies/);
  await visitor.press("e", "Control+a");
  await visitor.type("edited");
  await visitor.submit(/copies/);
  const found = (await broker.read("copies", 3)).map(({ key, headers, value }) => ({
    key,
    headers,
    value: `${value}`,
  }));
  assert.deepEqual(
    found,
    ['{ "a" : 1.0 }', '{ "a" : 1.0 }', "edited"].map((value) => ({ ...kept, value })),
  );
});

test("an edited copy keeps its line ends, or is refused", async () => {
  const edit = async (topic = "", value = "") => {
    await producer.send({ topic, messages: [{ value }] });
    await jumpTo(topic);
    await visitor.press("j", "Enter");
    await visitor.sees("Send again");
    await visitor.press("e", "Control+End");
    await visitor.type("c");
  };
  await edit("patients", "MSH|a\rPID|b");
  await visitor.submit(/patients/);
  assert.equal(`${(await broker.read("patients", 2))[1].value}`, "MSH|a\rPID|bc");

  await edit("mixed", "one\r\ntwo\nthree");
  await visitor.sees("several kinds of line ends", "dialog");
  await visitor.click("Cancel");
});

test("a header that is shown as hex is edited as hex", async () => {
  await producer.send({ topic: "traces", messages: [{ value: "v", headers: { raw: Buffer.from([254, 1]) } }] });
  await jumpTo("traces");
  await visitor.press("j", "Enter");
  await visitor.sees("Send again");
  await visitor.press("e");
  await visitor.fill({ Headers: "raw=fe0" });
  await visitor.sees("2 hex digits", "dialog");
  await visitor.fill({ Headers: "raw=FE 02" });
  await visitor.submit(/traces/);
  assert.deepEqual((await broker.read("traces", 2))[1].headers, { raw: Buffer.from([254, 2]) });
});

test("by keys: dead letters go back in their order", async () => {
  await admin.createTopics({ topics: [{ topic: "jobs" }] });
  const headers = { "kafka_dlt-original-topic": "jobs" };
  await producer.send({ topic: "jobs-dlt", messages: ["first", "second"].map((value) => ({ value, headers })) });
  await jumpTo("jobs-dlt");
  await visitor.press("B");
  await visitor.submit(/jobs/);
  assert.deepEqual(
    (await broker.read("jobs", 2)).map(({ value }) => `${value}`),
    ["first", "second"],
  );
});

test("a letter for a topic that was not confirmed is skipped, and the dialog says so", async () => {
  await admin.createTopics({ topics: ["bills", "wages", "bills-dlt"].map((topic) => ({ topic })) });
  const messages = ["wages", "bills"].map((value) => ({ value, headers: { "kafka_dlt-original-topic": value } }));
  await producer.send({ topic: "bills-dlt", messages });

  await visitor.open("topics/bills-dlt");
  await visitor.click("Send all back");
  await visitor.fill({ "Only to these topics": "bills" });
  await visitor.sees("It skips 1 dead letter for wages", "dialog");
  await page.locator("dialog .buttons button.danger").click();
  await visitor.sees(/It skipped 1 dead letter .*wages/, "dialog");
  await page.locator("dialog .buttons button.danger").click();
  await visitor.sees("Nothing more was sent", "dialog");
  assert.equal((await admin.fetchTopicOffsets("wages"))[0].high, "0");

  await visitor.fill({ "Only to these topics": "wages" });
  await visitor.submit(/"wages"/);
  assert.equal(`${(await broker.read("wages", 1))[0].value}`, "wages");
});

test("letters that may have arrived wait for a choice", async () => {
  await admin.createTopics({ topics: [{ topic: "tasks" }, { topic: "tasks-dlt" }] });
  const headers = { "kafka_dlt-original-topic": "tasks" };
  await producer.send({ topic: "tasks-dlt", messages: ["unsure", "later"].map((value) => ({ value, headers })) });

  // What a broker leaves that dies while it sends the first letter.
  const letters = { offsets: { start: 0, end: 1 } };
  const pending = { letters, partition_count: 1, producer_id: 999_999, epoch: 0, was_compacted: true };
  const metadata = JSON.stringify({ sent: [], pending });
  const consumer = await broker.consumer("ottla-send-back-tasks-dlt", ["tasks"]);
  await consumer.run({ autoCommit: false, eachMessage: async () => {} });
  await eventually(() => consumer.commitOffsets([{ topic: "tasks-dlt", partition: 0, offset: "0", metadata }]));
  await consumer.disconnect();

  await visitor.open("topics/tasks-dlt");
  await visitor.click("Send all back");
  await page.locator("dialog .buttons button.danger").click();
  await visitor.sees("no longer shows", "dialog");
  await visitor.fill({ "Unconfirmed letters": "skip" });
  await visitor.inspect("unconfirmed");
  await page.locator("dialog select").focus();
  await visitor.submit(/"skip"/);
  assert.equal(`${(await broker.read("tasks", 1))[0].value}`, "later");
  visitor.assertNoFaults(/status of 409/);
});

test("by keys: a reset waits for the members, and does what its preview showed; skip; delete", async () => {
  await write("news", 10);
  const consumer = await broker.consumer("readers", ["news"]);
  await consumer.run({ eachMessage: async () => {} });
  await eventually(async () => assert.equal(await offsetOf("readers"), "10"));
  await jumpTo("readers");
  await visitor.press("o");
  await visitor.sees("Not possible now", "dialog:has(button:disabled)");
  await consumer.disconnect();
  await visitor.submit(/news,0,0 /);
  assert.equal(await offsetOf("readers"), "0");

  await visitor.sees("Next record");
  await visitor.press("j", "Tab", "Enter");
  await visitor.submit(/news,0,1 /);
  assert.equal(await offsetOf("readers"), "1");

  await visitor.press("o", "ArrowDown");
  await visitor.sees("news,0,10", "dialog");
  await write("news", 5);
  await visitor.submit(/news,0,10 /);
  assert.equal(await offsetOf("readers"), "10");

  await visitor.press("D");
  await visitor.type("readers");
  await visitor.submit(/--delete/);
  assert(!(await admin.listGroups()).groups.some(({ groupId }) => groupId === "readers"));
  visitor.assertNoFaults(/404.*readers/);
});

test("a reset to a time means the browser's zone", async () => {
  const messages = [10, 11, 12].map((hour) => ({ value: "", timestamp: `${Date.UTC(2024, 0, 1, hour)}` }));
  await admin.createTopics({ topics: [{ topic: "hours", configEntries: [{ name: "retention.ms", value: "-1" }] }] });
  await producer.send({ topic: "hours", messages });
  await admin.setOffsets({ groupId: "..", topic: "hours", partitions: [{ partition: 0, offset: "3" }] });
  await visitor.open("groups/..");
  await visitor.click("Reset offsets");
  await visitor.fill({ To: "time" });
  await page.getByLabel("Time (").fill("2024-07-01T12:00");
  await page.getByLabel("Time (UTC+2)").fill("2024-01-01T12:00");
  await visitor.sees("Time (UTC+1)", "dialog");
  await visitor.submit(/--reset-offsets/);
  assert.equal(await offsetOf(".."), "1");
});

test("by keys: page through a topic, empty it and delete it, but only with its name", async () => {
  // KafkaJS keeps asking for a topic that it has seen, so the other tests need another client.
  const admin = await broker.admin();
  await write("drafts", 70);
  await jumpTo("drafts");
  await visitor.press("m");
  await visitor.sees("record 0", "tbody");
  assert.deepEqual(
    await page.locator("tbody a").allInnerTexts(),
    Array.from({ length: 70 }, (_, at) => `${69 - at}`),
  );
  await visitor.press("E");
  await visitor.sees("Preview", "dialog");
  while (!(await page.getByLabel("to confirm").and(page.locator(":focus")).count())) await visitor.press("Tab");
  await visitor.type("drafts");
  await write("drafts");
  await visitor.submit(/delete-records/);
  assert.equal((await admin.fetchTopicOffsets("drafts"))[0].low, "70");
  await visitor.press("D");
  await visitor.type("draft");
  await visitor.sees("Preview", "dialog:has(button:disabled)");
  await visitor.press("Control+Enter");
  assert((await admin.listTopics()).includes("drafts"));
  await visitor.type("s");
  await visitor.submit(/--delete/);
  assert(!(await admin.listTopics()).includes("drafts"));
  visitor.assertNoFaults(/404.*drafts/);
});

test("an open dialog does not empty a new topic of the same name", async () => {
  await write("reborn");
  await jumpTo("reborn");
  await visitor.press("E");
  await visitor.sees("Preview", "dialog");
  await page.getByLabel("to confirm").fill("reborn");

  await admin.deleteTopics({ topics: ["reborn"] });
  await admin.createTopics({ topics: [{ topic: "reborn" }] });
  await write("reborn");
  await page.locator("dialog").getByRole("button", { name: "Delete records" }).click();
  await visitor.sees("deleted and created again", "dialog");
  assert.equal((await admin.fetchTopicOffsets("reborn"))[0].low, "0");
  await visitor.press("Escape");
  visitor.assertNoFaults(/(404|409|503).*reborn/);
});

test("register a schema, produce with it, change the rules, and delete it", async () => {
  const schema = (type = "") => JSON.stringify({ type: "record", name: "Count", fields: [{ name: "n", type }] });
  await admin.createTopics({ topics: [{ topic: "counts" }] });
  await visitor.open("schemas");
  await visitor.click("New schema");
  await visitor.fill({ Subject: "counts-value", Schema: schema("int") });
  await visitor.submit(/curl -X POST/);
  await visitor.open("topics/counts");
  await visitor.click("Produce");
  await visitor.type('{"n": 21}');
  await visitor.submit(/counts/);
  const { id } = await broker.http("subjects/counts-value/versions/1");
  assert.deepEqual((await broker.read("counts", 1))[0].value, framed(id, [42]));

  await visitor.open("schemas/counts-value");
  await visitor.click("New version");
  await visitor.fill({ Schema: schema("string") });
  await visitor.sees("Not compatible", "dialog:has(button:disabled)");
  await visitor.click("Cancel");
  await visitor.click("Compatibility");
  await visitor.fill({ Level: "NONE" });
  await visitor.submit(/NONE/);
  await visitor.click("New version");
  await visitor.fill({ Schema: schema("string") });
  await visitor.submit(/string/);
  await visitor.sees("string", "ins");
  await visitor.click("Delete");
  await visitor.fill({ "Type counts-value to confirm": "counts-value" });
  await visitor.submit(/DELETE.*versions\/2/);
  assert.deepEqual(await broker.http("subjects/counts-value/versions"), [1]);

  await visitor.open("schemas/counts-value");
  await visitor.click("Delete");
  await visitor.fill({ What: "all", "Type counts-value to confirm": "counts-value" });
  await visitor.sees("Deletes 1 version", "dialog:has-text('curl'):not(:has-text('versions/1'))");
  await broker.http("subjects/counts-value/versions", { schema: schema("long") });
  await page.locator("dialog").getByRole("button", { name: "Delete" }).click();
  await visitor.sees("have changed since the preview", "dialog");
  await visitor.click("Cancel");
  assert.equal((await broker.http("subjects/counts-value/versions")).length, 2);
});

test("Enter does not save what deletes records", async () => {
  await write("precious");
  await visitor.open("topics/precious?tab=configuration");
  await visitor.click("retention.ms");
  await visitor.type("30");
  await visitor.press("Enter");
  await visitor.sees("may delete records", "dialog:not(:has(button:disabled))");
  await visitor.press("Enter");
  await visitor.inspect("dangerous");
  assert.notEqual(await configOf("precious", "retention.ms"), "30");
  await visitor.submit(/retention.ms=30/);
  assert.equal(await configOf("precious", "retention.ms"), "30");
});

test("typed and picked times mean the browser's zone, in winter and in summer", async () => {
  await admin.createTopics({ topics: [{ topic: "calls", configEntries: [{ name: "retention.ms", value: "-1" }] }] });
  const times = { winter: "2024-01-15T14:02:30+01:00", summer: "2024-07-15T14:02:30+02:00" };
  const messages = Object.entries(times).map(([value, time]) => ({ value, timestamp: `${Date.parse(time)}` }));
  await producer.send({ topic: "calls", messages });
  for (const line of ["from:2024-01-15 14:00 to:14:02", "from:2024-01-15 to:2024-01-15"]) {
    await visitor.open(`topics/calls?q=${line}`);
    await visitor.sees("winter", "tbody tr:only-child");
  }
  await visitor.click("Time");
  await visitor.fill({ From: "2024-07-15T14:02", To: "2024-07-15T14:02" });
  await visitor.inspect("times");
  await visitor.click("Apply");
  await visitor.sees("summer", "tbody tr:only-child");
  await visitor.sees("from 2024-07-15 14:02:00 UTC+2", ".understood");
});

test("a search with a wildcard says why it finds nothing", async () => {
  await write("tame");
  await visitor.open("topics/tame?q=rec*");
  await visitor.sees("There are no wildcards");
});

test("a topic shows its own part of a group's lag, and the group can forget it", async () => {
  for (const [topic, length] of Object.entries({ few: 3, many: 777 })) {
    await write(topic, length);
    await admin.setOffsets({ groupId: "both", topic, partitions: [{ partition: 0, offset: "0" }] });
  }
  await visitor.open("topics/few?tab=groups");
  await visitor.sees(/^3$/, "td");
  await visitor.open("groups/both");
  await visitor.click("Delete offsets");
  await visitor.fill({ Topic: "many" });
  await visitor.inspect("delete-offsets");
  await visitor.submit(/--delete-offsets --topic many/);
  assert.deepEqual(
    (await admin.fetchOffsets({ groupId: "both" })).map(({ topic }) => topic),
    ["few"],
  );
});

test("behind a proxy, a subject may have a slash, and curl gets the proxy's address", async () => {
  await broker.register("shop%2Fmoney", { type: "enum", name: "Unit", symbols: ["cents"] });
  await write("proxied");
  const proxy = await startProxy(broker.url, { fromDisk: Boolean(process.env.OTTLA_PAGE_FROM_DISK) });
  cleanups.push(proxy.close);
  const guest = await visit(proxy.url);
  await guest.open("schemas/shop%2Fmoney");
  await guest.sees("cents");
  await guest.open("topics/proxied");
  await guest.click("Produce");
  await guest.type("two\nlines");
  await guest.sees(`curl ${proxy.url}api/topics/proxied/records`);
  await guest.page.close();
});

test("a search can be stopped, and goes on where it was", async () => {
  await write("hay", 60);
  await visitor.open("topics/hay?q=record");
  // Holds the next slice back, as a slow disk would.
  await page.route("**/search", () => {});
  await visitor.click("Search on");
  await Promise.all([
    page.waitForEvent("requestfailed", (request) => request.url().endsWith("/search")),
    visitor.click("Stop"),
  ]);
  await page.unrouteAll();
  await visitor.click("Search on");
  await visitor.sees("60 records · searched 60 of 60");
});

test("live records go on after a restart, and a read-only console offers no change", async () => {
  await write("ticker");
  await jumpTo("ticker");
  await visitor.press("l");
  await producer.send({ topic: "ticker", messages: [{ value: "before" }] });
  await visitor.sees("before", "tbody");
  await broker.kill();
  await visitor.sees("No connection");
  Object.assign(broker.settings, { "ottla.console": "read" });
  await broker.start();
  await (await broker.producer()).send({ topic: "ticker", messages: [{ value: "after" }] });
  await visitor.sees("after", "tbody");
  assert.deepEqual(await page.locator("td.fill").allInnerTexts(), ["after", "before", "record 0"]);
  await page.reload();
  await visitor.sees("Read-only");
  for (const view of ["topics/ticker?record=0-0", "topics", "schemas", "access"]) {
    await visitor.open(view);
    assert.deepEqual(
      await page.getByRole("button", { name: /Produce|Delete|Empty|New|Send|Edit/ }).allInnerTexts(),
      [],
    );
  }
  visitor.assertNoFaults(/net::ERR|status of 503/);
});

// Records that Confluent's serializers, Spring and Kafka Connect have written, and the connectors of a real worker.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { after, afterEach, test } from "node:test";
import { cleanUp, cleanups, eventually, freePorts, ROOT, run, startBroker } from "./broker.js";
import { visit } from "./browser.js";

/** On a busy machine, a Java program takes minutes to start. */
const JAVA_LIMIT_MS = 300_000;
const WRITERS = `${ROOT}compat-tests/console/writers`;
const FILES = "org.apache.kafka.connect.file.FileStream";
const PYTHON = execFileSync(`${ROOT}compat-tests/registry/venv.sh`).toString().trim();
const SPRING = classPath("spring/pom.xml", "spring");
const CONNECT = classPath("cluster/connect.xml", "connect");

const folder = mkdtempSync(`${tmpdir()}/ottla-connect-`);
cleanups.push(() => rmSync(folder, { recursive: true }));
writeFileSync(`${folder}/count.proto`, 'syntax = "proto3"; message Count { int32 n = 1; }');
const workerUrl = `http://127.0.0.1:${(await freePorts(1))[0]}`;
const broker = await startBroker({
  "group.initial.rebalance.delay.ms": 0,
  "ottla.console.connect.urls": workerUrl,
  "ottla.console.protobuf.paths": `${folder}/count.proto`,
  "ottla.console.protobuf.topics": "bare=Count",
});
const [admin, visitor] = await Promise.all([broker.admin(), visit(broker.url)]);
const { page } = visitor;
after(cleanUp);
// Connect refuses requests during a rebalance.
afterEach(() => visitor.assertNoFaults(/status of (4|503).*(dry_run|connectors)/));

function classPath(pom = "", name = "") {
  const code = "import brokers, pathlib, sys; print(brokers.class_path(pathlib.Path(sys.argv[1]), sys.argv[2]))";
  const options = { cwd: `${ROOT}compat-tests/oracle` };
  return execFileSync("python3", ["-c", code, `${ROOT}compat-tests/${pom}`, name], options)
    .toString()
    .trim();
}

/** @param {string[]} args The class path, and what to run. */
function java(...args) {
  const options = [
    "-Xmx256m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=off",
  ];
  const child = run("java", [...options, "-cp", ...args], { OTTLA_BOOTSTRAP: broker.address });
  child.stdout.resume();
  child.stderr.pipe(process.stderr);
  return child;
}

async function replaceIn(label = "", old = "", text = "") {
  await visitor.fill({
    [label]: (await page.getByRole("textbox", { name: label, exact: true }).inputValue()).replace(old, text),
  });
}

test("an edited copy of Avro and Protobuf differs only in what was edited", async () => {
  const expected = { avro: /19\.99.*2024-01-31.*new/, protobuf: /EnumValue.*new/ };
  await admin.createTopics({ topics: Object.keys(expected).map((topic) => ({ topic, numPartitions: 3 })) });
  execFileSync(PYTHON, [`${WRITERS}/serializers.py`, broker.address]);

  for (const [topic, preview] of Object.entries(expected)) {
    await visitor.open(`topics/${topic}?record=0-0`);
    await visitor.click("Edit a copy");
    await replaceIn("Value", "old", "new");
    await visitor.sees(preview, "dialog .facts");
    await visitor.inspect(`copy-${topic}`);
    await visitor.submit(/curl/);
    const [old, copy] = await broker.read(topic, 2);
    assert.deepEqual(
      [copy.offset, copy.headers, copy.value?.toString("latin1")],
      ["1", old.headers, old.value?.toString("latin1").replace("old", "new")],
    );
  }
});

test("produce with a .proto file, and choose a column", async () => {
  await admin.createTopics({ topics: [{ topic: "bare" }] });
  await visitor.open("topics/bare");
  await visitor.click("Produce");
  await visitor.type('{"n": 21}');
  await visitor.submit(/bare/);
  assert.deepEqual((await broker.read("bare", 1))[0].value, Buffer.from([8, 21]));

  await visitor.sees('"n":21', "td");
  for (const name of ["Columns", ".n", "Apply"]) await visitor.click(name);
  await page.reload();
  await visitor.sees(/^21$/, "td");
  await visitor.click("Columns");
  await visitor.inspect("columns");
  await visitor.click("Cancel");
});

test("a dead letter of Spring's retry topics reads well, and goes back once", async () => {
  await admin.createTopics({ topics: ["orders", "orders-retry", "orders-dlt"].map((topic) => ({ topic })) });
  const spring = java(SPRING, `${WRITERS}/Retries.java`);
  await eventually(async () => assert.equal((await admin.fetchTopicOffsets("orders-dlt"))[0].high, "1"), JAVA_LIMIT_MS);
  spring.kill("SIGKILL");

  await visitor.open("topics/orders-dlt?record=0-0&q=key=9007199254740993 MÜLLER");
  await visitor.sees(/9007199254740993.*Müller/, "tr");
  await visitor.sees(/retry_topic-original-timestamp\d{13}/, ".record");
  await visitor.inspect("spring");
  await visitor.click("Send all back");
  await visitor.inspect("send-back");
  await visitor.submit(/send-back/);
  const [first, again] = await broker.read("orders", 2);
  assert.deepEqual([again.key, again.value, again.headers], [first.key, first.value, first.headers]);
  await visitor.click("Send back");
  await visitor.sees("Not possible now", "dialog");
  await visitor.click("Cancel");
});

async function startWorker() {
  const settings = [
    `bootstrap.servers=${broker.address}\ngroup.id=workers\nlisteners=${workerUrl}\nplugin.discovery=service_load`,
    ...["key", "value"].map((part) => `${part}.converter=org.apache.kafka.connect.json.JsonConverter`),
    ...["offset", "config", "status"].map(
      (kind) => `${kind}.storage.topic=${kind}\n${kind}.storage.replication.factor=1`,
    ),
  ];
  writeFileSync(`${folder}/worker.properties`, settings.join("\n"));
  java(CONNECT, "org.apache.kafka.connect.cli.ConnectDistributed", `${folder}/worker.properties`);
  await eventually(async () => assert((await fetch(`${workerUrl}/health`)).ok), JAVA_LIMIT_MS);
}

async function createConnector(name = "", kind = "", configuration = "") {
  await visitor.open("connectors");
  await visitor.click("New connector");
  await visitor.fill({ Name: name, Class: `${FILES}${kind}Connector`, Configuration: configuration });
  await visitor.submit(/api\/connectors/);
}

test("a source connector is created, and its records show without their schema", async () => {
  await visitor.open();
  await visitor.sees("Kafka Connect does not answer");
  await startWorker();
  writeFileSync(`${folder}/given`, "Dearest\n");
  await createConnector("from file", "Source", `file=${folder}/given\ntopic=lines`);
  await page.getByRole("link", { name: "lines" }).click();
  await visitor.sees(/^"Dearest"$/, "td");
  await visitor.open("topics/lines?record=0-0");
  await visitor.inspect("envelope");
});

test("a failed task shows everywhere, and is restarted", async () => {
  const config = {
    file: `${folder}/missing/taken`,
    topics: "lines",
    "db.password": "hush",
    "errors.tolerance": "all",
    "errors.deadletterqueue.topic.name": "lines-dlq",
    "errors.deadletterqueue.topic.replication.factor": 1,
    "errors.deadletterqueue.context.headers.enable": true,
  };
  await createConnector("archive", "Sink", JSON.stringify(config));
  for (const [name, view] of Object.entries({ overview: "", list: "connectors", one: "connectors/archive" })) {
    await visitor.open(view);
    await visitor.sees("NoSuchFileException");
    await visitor.inspect(`connect-${name}`);
  }
  await page.getByText("Stack trace of task 0").click();
  await visitor.sees("find or create file", "pre");
  await visitor.inspect("connect-trace");
  await visitor.open("flow");
  await visitor.sees("archive", ".flow a.bad");
  await visitor.inspect("connect-flow");

  mkdirSync(`${folder}/missing`);
  // After a while, the groups of the killed Spring program count as stuck, and are marked too.
  await page.locator(".flow a.bad", { hasText: "archive" }).click();
  await visitor.click("Restart");
  await visitor.submit(/restart_failed/);
  await eventually(() => assert.equal(readFileSync(config.file, "utf8"), "Dearest\n"));
});

test("a connector is paused, gets its dead letter back after an edit, and is deleted", async () => {
  await (await broker.producer()).send({ topic: "lines", messages: [{ value: "no JSON" }] });
  await broker.read("lines-dlq", 1);
  await visitor.open("connectors/archive");
  await visitor.click("Pause");
  await visitor.submit(/pause/);
  await visitor.sees("paused", "td");
  await visitor.click("Resume");
  await visitor.submit(/resume/);
  await visitor.sees("running", "td");

  await visitor.click("Edit");
  await replaceIn("Configuration", "{", '{"value.converter": "org.apache.kafka.connect.storage.StringConverter",');
  await visitor.inspect("connect-edit");
  await visitor.submit(/config/);
  await eventually(async () => {
    const [{ config }] = await (await fetch(`${workerUrl}/connectors/archive/tasks`)).json();
    assert(config["db.password"] === "hush" && config["value.converter"]);
  });

  // The old task may still run, and would refuse the letter again.
  await eventually(() => broker.http("api/connectors/archive/actions", { action: "restart", task: 0 }));
  await visitor.open("topics/lines-dlq");
  await visitor.click("Send all back");
  await visitor.submit(/send-back/);
  await eventually(() => assert.match(readFileSync(`${folder}/missing/taken`, "utf8"), /no JSON/));

  await visitor.open("connectors/archive");
  await visitor.click("Delete");
  await visitor.type("archive");
  await visitor.submit(/DELETE/);
  await visitor.sees("from file", "tbody tr:only-child");
});

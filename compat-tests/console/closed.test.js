// A broker with logins and ACLs.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { Broker, cleanUp, eventually, freePorts } from "./broker.js";
import { visit } from "./browser.js";

const [port] = await freePorts(1);
const broker = await new Broker(port, {
  listeners: `SASL_PLAINTEXT://127.0.0.1:${port}`,
  "inter.broker.listener.name": "SASL_PLAINTEXT",
  "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
  "sasl.mechanism.inter.broker.protocol": "PLAIN",
  "listener.name.sasl_plaintext.plain.sasl.jaas.config":
    'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="pw" user_admin="pw";',
  "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
  "super.users": "User:admin",
}).start();
broker.sasl = /** @type {const} */ ({ mechanism: "plain", username: "admin", password: "pw" });
const boss = await visit(broker.url);
after(cleanUp);
afterEach(() => boss.assertNoFaults());

async function topicsOfAlice() {
  const sasl = /** @type {const} */ ({ mechanism: "scram-sha-256", username: "alice", password: "wonder" });
  const client = broker.kafka("alice", sasl).admin({ retry: { retries: 0 } });
  return client.connect().then(client.listTopics).finally(client.disconnect);
}

test("the login refuses a wrong password, and then opens the view that was asked for", async () => {
  await boss.open("access");
  await boss.fill({ User: "admin", Password: "wrong" });
  await boss.press("Enter");
  await boss.sees("Not logged in");
  await boss.inspect("login");
  boss.assertNoFaults(/401.*session/);
  await boss.fill({ Password: "pw" });
  await boss.press("Enter");
  await boss.sees("Access", "h1");
});

test("a new user gets the right to read one topic", async () => {
  const producer = await broker.producer("hush-client");
  for (const topic of ["letters", "hush-topic"]) await producer.send({ topic, messages: [{ value: "Dearest" }] });
  await boss.click("New user");
  await boss.fill({ Name: "alice", Password: "wonder" });
  await boss.submit(/^(?!.*wonder).*SCRAM/s);
  await boss.sees("alice", "tbody");
  await boss.inspect("users");
  assert.deepEqual(await topicsOfAlice(), []);
  await boss.click("New ACL");
  await boss.fill({ User: "alice", Topic: "letters" });
  await boss.inspect("new-acl");
  await boss.submit(/--allow-principal/);
  await boss.sees("User:alice", "tbody");
  await boss.inspect("acls");
  assert.deepEqual(await topicsOfAlice(), ["letters"]);
  await boss.open("access?tab=check");
  await boss.fill({ User: "alice", Name: "letters" });
  await boss.sees("Yes.");
  await boss.fill({ Operation: "write" });
  await boss.sees("No.");
  await boss.inspect("check");
});

test("that user sees no other name, in no view and in no answer", async () => {
  await (await broker.consumer("hush-group", ["letters", "hush-topic"])).run({ eachMessage: async () => {} });
  const transaction = await (await broker.producer("hush-bank", "hush-transaction")).transaction();
  await transaction.send({ topic: "letters", messages: [{ value: "pending" }] });
  await broker.register("hush-topic-value", { type: "string" });
  const alice = await visit(broker.url);
  /** @type {Promise<string>[]} */
  const answers = [];
  alice.page.on("requestfinished", (request) =>
    answers.push(request.response().then((answer) => answer?.text().catch(() => "") ?? "")),
  );
  await alice.open("topics/letters");
  await alice.fill({ User: "alice", Password: "wonder" });
  await alice.press("Enter");
  await alice.sees("Dearest", "tbody");
  assert.equal(await alice.page.getByRole("button", { name: /Produce|Delete|Empty/ }).count(), 0);
  for (const view of [
    "",
    "flow",
    "topics?internal=true",
    "topics/letters?tab=groups",
    "groups",
    "transactions",
    "schemas",
  ]) {
    await Promise.all([boss.open(view), alice.open(view)]);
    await boss.sees("hush");
  }
  await alice.open("brokers");
  alice.assertNoFaults();
  for (const view of ["clients", "configuration", "access", "access?tab=acls"]) {
    await alice.open(view);
    await alice.sees("Not allowed");
  }
  alice.page.removeAllListeners("requestfinished");
  const texts = await Promise.all(answers);
  assert(texts.some((text) => text.includes('"name":"letters"')));
  assert.deepEqual(
    texts.filter((text) => /hush|__consumer_offsets/.test(text)),
    [],
  );
  await alice.click("Log out");
  await alice.sees("Log in", "h1");
  alice.assertNoFaults(/status of 40[13]/);
});

test("the ACL and the user are deleted", async () => {
  await boss.open("access?tab=acls");
  await boss.click("Delete");
  await boss.submit(/--remove/);
  await eventually(async () => assert.deepEqual(await topicsOfAlice(), []));
  await boss.open("access");
  await boss.click("Delete alice");
  await boss.type("alice");
  await boss.submit(/--delete-config/);
  await assert.rejects(topicsOfAlice, /authentication failed/i);
});

test("the login comes back when the session has ended", async () => {
  await boss.page.context().clearCookies();
  await boss.sees("Log in", "h1");
  boss.assertNoFaults(/status of 401/);
});

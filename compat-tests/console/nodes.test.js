// The picture of the spread on the Brokers page, and the changes of `ottla nodes`.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { Broker, cleanUp, eventually, freePorts } from "./broker.js";
import { visit } from "./browser.js";

const ports = await freePorts(4);
const controller = `127.0.0.1:${ports[3]}`;
const [first] = await Promise.all(
  [1, 2, 3].map((id) =>
    new Broker(ports[id - 1], {
      "node.id": id,
      "process.roles": id === 1 ? "broker,controller" : "broker",
      listeners: `PLAINTEXT://127.0.0.1:${ports[id - 1]}${id === 1 ? `,CONTROLLER://${controller}` : ""}`,
      "controller.listener.names": "CONTROLLER",
      "controller.quorum.voters": `1@${controller}`,
      // So that the test does not depend on how full this machine's disk is.
      "ottla.disk.budget.bytes": 1_000_000_000,
    }).start(),
  ),
);
const [admin, visitor] = await Promise.all([first.admin(), visit(first.url)]);
after(cleanUp);
afterEach(() => visitor.assertNoFaults(/status of 503/));

/** @param {RegExp} text */
const seesNode = (text) => visitor.sees(text, ".spread li");

test("a topic is spread when balancing is on and its pins are gone", async () => {
  await eventually(async () => assert.equal((await admin.describeCluster()).brokers.length, 3));
  const replicaAssignment = [0, 1, 2, 3, 4, 5].map((partition) => ({ partition, replicas: [1, 2] }));
  await admin.createTopics({
    topics: [{ topic: "crowded", replicaAssignment }],
    waitForLeaders: false,
    timeout: 60_000,
  });
  await visitor.open("brokers");
  await seesNode(/Node 1\s*6 replicas/);

  await visitor.click("Unpin topics");
  await visitor.fill({ Topics: "crowded" });
  await visitor.submit(/nodes unpin .* crowded/);
  // The plan is incomplete until the controller has heard from every node.
  await eventually(async () => {
    await visitor.click("Switch balancing on");
    await visitor.sees("nodes balance", "dialog .command");
    const preview = await visitor.page.innerText("dialog");
    await visitor.click("Cancel");
    assert.match(preview, /crowded-\d.*node 3/s);
  });
  await visitor.click("Switch balancing on");
  await visitor.submit(/nodes balance --on/);
  await seesNode(/Node 3\s*4 replicas/);
  await visitor.sees("No moves are planned");
});

test("only one node may restart at a time", async () => {
  await visitor.click("Check restart: node 2");
  await visitor.submit(/may-restart 2 --hold 30m/);
  await seesNode(/Node 2\s*hold for/);
  await visitor.inspect("spread");

  await visitor.click("Check restart: node 3");
  await visitor.sees("Node 2 holds", "dialog");
  await visitor.click("Cancel");
  await visitor.click("End hold: node 2");
  await visitor.submit(/--release/);
});

test("a node is removed and taken back, and a refusal says what is lacking", async () => {
  await visitor.click("Remove: node 3");
  await visitor.submit(/nodes remove 3/);
  await seesNode(/Node 3\s*removed\s*0 replicas/);

  await visitor.click("Remove: node 2");
  await visitor.sees("--fewer-replicas", "dialog .notice");
  await visitor.click("Cancel");
  await visitor.click("Take back: node 3");
  await visitor.submit(/remove 3 --cancel/);
  await visitor.sees(/Node 3\s*up/, "tr");
});

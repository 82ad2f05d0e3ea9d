// Three nodes, of which one dies.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { Broker, cleanUp, eventually, freePorts } from "./broker.js";
import { visit } from "./browser.js";

const IDS = [1, 2, 3];
const ports = await freePorts(6);
const nodes = await Promise.all(
  IDS.map((id) =>
    new Broker(ports[id - 1], {
      "node.id": id,
      "process.roles": "broker,controller",
      listeners: `PLAINTEXT://127.0.0.1:${ports[id - 1]},CONTROLLER://127.0.0.1:${ports[id + 2]}`,
      "controller.quorum.voters": IDS.map((voter) => `${voter}@127.0.0.1:${ports[voter + 2]}`).join(),
    }).start(),
  ),
);
const [admin, producer, visitor] = await Promise.all([nodes[0].admin(), nodes[0].producer(), visit(nodes[0].url)]);
after(cleanUp);
// While the nodes choose a leader, the page may have to ask again.
afterEach(() => visitor.assertNoFaults(/status of 503/));

/** @type {(topic: string, owners: number[]) => Promise<void>} */
async function create(topic, owners) {
  await eventually(async () => assert.equal((await admin.describeCluster()).brokers.length, 3));
  const replicaAssignment = owners.map((owner, partition) => ({ partition, replicas: [owner] }));
  await admin.createTopics({ topics: [{ topic, replicaAssignment }], waitForLeaders: false, timeout: 60_000 });
  for (const node of nodes) await eventually(() => node.http(`api/topics/${topic}`));
  await producer.send({
    topic,
    messages: owners.map((owner, partition) => ({ partition, value: `on node ${owner}` })),
  });
}

async function replicasOf(topic = "", client = admin) {
  const { partitions } = (await client.fetchTopicMetadata({ topics: [topic] })).topics[0];
  return partitions.sort((a, b) => a.partitionId - b.partitionId).map(({ replicas }) => replicas.join());
}

test("partitions are spread over the brokers", async () => {
  await create("crowded", [1, 1, 1]);
  await visitor.open("topics/crowded?tab=partitions");
  await visitor.click("Move partitions");
  await visitor.fill({ "Spread over brokers": "1, 2, 3", Replicas: "2" });
  await visitor.inspect("move");
  await visitor.submit(/reassign-partitions/);
  await eventually(async () => assert.deepEqual(await replicasOf("crowded"), ["1,2", "3,1", "2,3"]));
});

test("the page says that a node is dead, and shows the rest", async () => {
  await create("spread", IDS);
  await visitor.open("topics/spread");
  for (const id of IDS) await visitor.sees(`on node ${id}`);
  await Promise.all([admin.disconnect(), producer.disconnect()]);
  await nodes[2].kill();
  await visitor.open();
  await visitor.sees("2 of 3");
  await visitor.sees("Node 3", ".notice");
  await visitor.sees("partitions are offline", ".notice");
  await eventually(async () => assert.equal((await visitor.page.locator(".notice").allInnerTexts()).length, 1));
  await visitor.inspect("dead-overview");
  await visitor.open("brokers");
  await visitor.sees(/Node 3\s*down/, "tr");
  await visitor.inspect("dead-brokers");
  await visitor.open("topics/spread");
  for (const text of ["1 offline", "Without 1 partition", "on node 1", "on node 2"]) await visitor.sees(text);
  await visitor.inspect("dead-messages");
});

test("a move to the dead node is stopped", async () => {
  await nodes[0].http("api/topics/crowded/moves", { moves: [{ partition: 0, replicas: [3] }] });
  await visitor.open("brokers");
  await visitor.click("Stop");
  await visitor.submit(/--cancel/);
  // KafkaJS fails on a partition without a leader, so this needs a client that knows no other topic.
  const fresh = await nodes[0].admin();
  await eventually(async () => assert.deepEqual((await replicasOf("crowded", fresh))[0], "1,2"));
});

test("Live keeps saying that it has skipped the records of a node that came back", async () => {
  await visitor.open("topics/spread?live=1");
  await visitor.sees("Without 1 partition");
  await nodes[2].start();
  await visitor.sees("below 1 were not searched", ".notice");
  await eventually(() => nodes[0].http("api/topics/spread/records", { records: [{ value: "back", partition: 2 }] }));
  await visitor.sees("back", "tbody");
  await visitor.sees(/Without some records.*below 1 were not searched/s, ".notice");
});

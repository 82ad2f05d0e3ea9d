// The program that clients.py describes, for kafka-node.
import { on, once } from "node:events";
import { promisify } from "node:util";
import kafka from "kafka-node";

const [kafkaHost, name, count, codecs] = process.argv.slice(2);
const producer = new kafka.Producer(new kafka.KafkaClient({ kafkaHost, clientId: name }));
await once(producer, "ready");
for (const codec of codecs.split(",")) {
  const messages = [0, 1, 2].map((number) => `${codec}${number}`.repeat(20));
  await promisify(producer.send).call(producer, [{ topic: name, messages, attributes: ["none", "gzip"].indexOf(codec) }]);
}

const group = new kafka.ConsumerGroup({ kafkaHost, id: name, groupId: name, fromOffset: "earliest", autoCommit: false }, name);
// It decompresses in the background, so messages come in any order, and some twice.
const values = new Map();
for await (const [message] of on(group, "message")) {
  if (values.set(message.offset, message.value).size === Number(count)) break;
}
const offsets = [...values.keys()].sort((a, b) => a - b);
for (const offset of offsets) console.log(`${offset} ${values.get(offset)}`);
await promisify(group.sendOffsetCommitRequest).call(group, [{ topic: name, partition: 0, offset: offsets.at(-1) + 1, metadata: "" }]);
process.exit(0);

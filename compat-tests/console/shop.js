// A small shop with real clients, so that the console has something to show. Its group `invoices` reads nothing.

import { setTimeout as sleep } from "node:timers/promises";
import { cleanups } from "./broker.js";

/** Each topic has its partitions, its producer, and its records per second. */
const TOPICS = /** @type {const} */ ([
  ["orders", 6, "checkout", 120],
  ["payments", 3, "checkout", 90],
  ["page-views", 12, "storefront", 900],
  ["searches", 3, "storefront", 240],
  ["shipments", 3, "warehouse", 40],
  ["stock", 3, "warehouse", 70],
]);
const GROUPS = {
  analytics: ["page-views", "searches"],
  "fraud-check": ["orders", "payments"],
  tracking: ["shipments", "stock"],
};

/** @param {number} id */
function message(id) {
  const customer = { id: (id * 37) % 1000, city: ["Prague", "Vienna", "Berlin", "Merano"][id % 4] };
  const items = [{ sku: ["ink", "paper", "stamps"][id % 3], count: 1 + (id % 5) }];
  const value = JSON.stringify({
    id,
    status: id % 7 ? "paid" : "refunded",
    total: ((id * 731) % 20_000) / 100,
    customer,
    items,
  });
  return { key: `customer-${customer.id}`, value, headers: { source: id % 3 ? "web" : "app" } };
}

/**
 * @param {import("./broker.js").Broker} broker
 * @param {number} load The part of the usual traffic.
 */
export async function openShop(broker, load) {
  const admin = await broker.admin();
  await admin.createTopics({ topics: TOPICS.map(([topic, numPartitions]) => ({ topic, numPartitions })) });
  await admin.setOffsets({
    groupId: "invoices",
    topic: "payments",
    partitions: [0, 1, 2].map((partition) => ({ partition, offset: "0" })),
  });
  await admin.disconnect();
  for (const [group, topics] of Object.entries({ ...GROUPS, invoices: ["payments"] })) {
    const consumer = await broker.consumer(group, topics);
    await consumer.run({ eachBatch: async () => {} });
    if (group === "invoices") consumer.pause([{ topic: "payments" }]);
  }
  const producers = await Promise.all(TOPICS.map(([, , clientId]) => broker.producer(clientId)));
  let [isOpen, id] = [true, 10_000];
  const writers = TOPICS.map(async ([topic, , , perSecond], at) => {
    while (isOpen) {
      const length = Math.ceil(load * perSecond);
      await Promise.all([
        sleep(1000),
        producers[at].send({ topic, acks: 1, messages: Array.from({ length }, () => message(id++)) }),
      ]);
    }
  });
  cleanups.push(() => {
    isOpen = false;
    return Promise.all(writers);
  });
}

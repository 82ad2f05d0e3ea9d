// Starts brokers for the tests, and gives them a Kafka client.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import kafkajs from "kafkajs";

export const ROOT = fileURLToPath(new URL("../..", import.meta.url));
export const PROGRAM = process.env.OTTLA_BIN ?? `${process.env.CARGO_TARGET_DIR ?? `${ROOT}target`}/release/ottla`;
export const LIMIT_MS = Number(process.env.OTTLA_LIMIT_MS ?? 60_000);

/** @type {(() => unknown)[]} What `cleanUp` does, last first. */
export const cleanups = [];

export async function cleanUp() {
  const failures = [];
  for (const cleanup of cleanups.splice(0).reverse()) {
    try {
      await cleanup();
    } catch (error) {
      failures.push(error);
    }
  }
  if (failures.length > 0) throw failures[0];
}

/**
 * Repeats a check until it throws nothing.
 * @type {<T>(check: () => T | Promise<T>, limitMs?: number) => Promise<T>}
 */
export async function eventually(check, limitMs = LIMIT_MS) {
  for (const endMs = Date.now() + limitMs; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > endMs) throw error;
    }
  }
}

/**
 * @param {string} program
 * @param {string[]} args
 */
export function run(program, args, env = {}) {
  const child = spawn(program, args, { env: { ...process.env, ...env } });
  const kill = () => child.kill("SIGKILL");
  process.setMaxListeners(0).once("exit", kill);
  cleanups.push(kill);
  return child;
}
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));

/**
 * Ports that no other suite gets meanwhile. Node.js cannot take the locks that they share, so Python holds them.
 * @type {(count: number) => Promise<number[]>}
 */
export async function freePorts(count) {
  const code = `import brokers; print(list({brokers.free_port() for _ in range(${count + 4})}), flush=True); input()`;
  const holder = run("python3", ["-c", code], { PYTHONPATH: `${ROOT}compat-tests/oracle` });
  const [line] = await once(createInterface(holder.stdout), "line");
  return JSON.parse(line).slice(0, count);
}

export class Broker {
  /** @type {ReturnType<typeof run> | undefined} */
  #process;
  #log = "";
  /** @type {import("kafkajs").SASLOptions | undefined} How its Kafka clients log in. */
  sasl;

  /**
   * @param {number} port
   * @param {Record<string, string | number | boolean>} settings
   */
  constructor(port, settings = {}) {
    const folder = mkdtempSync(`${tmpdir()}/ottla-console-`);
    this.address = `127.0.0.1:${port}`;
    this.url = `http://${this.address}/`;
    this.settings = {
      "ottla.console": "write",
      listeners: `PLAINTEXT://${this.address}`,
      "log.dirs": folder,
      "metrics.address": "",
      ...settings,
    };
    cleanups.push(async () => {
      await this.kill();
      rmSync(folder, { recursive: true });
      if (this.#log.includes("panicked at")) throw new Error(this.#log);
    });
  }

  async start() {
    const overrides = Object.entries(this.settings).flatMap(([key, value]) => ["--override", `${key}=${value}`]);
    const child = run(PROGRAM, ["serve", ...overrides], { CLUSTER_ID: "Y29uc29sZS10ZXN0cy0wMQ" });
    this.#process = child;
    const from = this.#log.length;
    for (const stream of [child.stdout, child.stderr]) {
      stream.on("data", (text) => {
        this.#log += text;
      });
    }
    await eventually(() => {
      if (!this.#log.includes("ready took_ms", from)) throw new Error(`the broker is not ready:\n${this.#log}`);
    });
    return this;
  }

  async kill() {
    if (this.#process?.kill("SIGKILL")) await once(this.#process, "exit");
  }

  kafka(clientId = "tests", sasl = this.sasl) {
    const limits = {
      connectionTimeout: LIMIT_MS,
      requestTimeout: LIMIT_MS,
      retry: { retries: 30, initialRetryTime: 100, maxRetryTime: 1000 },
    };
    return new kafkajs.Kafka({
      clientId,
      sasl,
      brokers: [this.address],
      logLevel: kafkajs.logLevel.NOTHING,
      ...limits,
    });
  }

  admin() {
    return connected(this.kafka().admin());
  }

  /** @type {(clientId?: string, transactionalId?: string) => Promise<import("kafkajs").Producer>} */
  producer(clientId, transactionalId) {
    const options = { createPartitioner: kafkajs.Partitioners.DefaultPartitioner, transactionTimeout: 900_000 };
    return connected(this.kafka(clientId).producer({ ...options, transactionalId }));
  }

  /** @type {(groupId: string, topics: string[], clientId?: string) => Promise<import("kafkajs").Consumer>} */
  async consumer(groupId, topics, clientId = groupId) {
    const consumer = await connected(this.kafka(clientId).consumer({ groupId, maxWaitTimeInMs: 300 }));
    await consumer.subscribe({ topics, fromBeginning: true });
    return consumer;
  }

  /** @type {(topic: string, count: number) => Promise<import("kafkajs").KafkaMessage[]>} */
  async read(topic, count) {
    /** @type {import("kafkajs").KafkaMessage[]} */
    const messages = [];
    const consumer = await this.consumer(crypto.randomUUID(), [topic]);
    await consumer.run({ autoCommit: false, eachMessage: async ({ message }) => void messages.push(message) });
    await eventually(() => {
      if (messages.length !== count) throw new Error(`${topic} has ${messages.length} records, not ${count}`);
    });
    await consumer.disconnect();
    return messages;
  }

  /** @type {(path: string, body?: object) => Promise<any>} */
  async http(path, body) {
    const headers = new Headers({ "Content-Type": "application/json" });
    if (this.sasl && "username" in this.sasl)
      headers.set("Authorization", `Basic ${btoa(`${this.sasl.username}:${this.sasl.password}`)}`);
    const answer = await fetch(this.url + path, { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) });
    if (!answer.ok) throw new Error(`${path}: ${await answer.text()}`);
    return answer.json();
  }

  /** @type {(subject: string, schema: object) => Promise<number>} */
  async register(subject, schema) {
    return (await eventually(() => this.http(`subjects/${subject}/versions`, { schema: JSON.stringify(schema) }))).id;
  }
}

/** @type {<C extends {connect(): Promise<void>, disconnect(): Promise<void>}>(client: C) => Promise<C>} */
async function connected(client) {
  await client.connect();
  cleanups.push(() => client.disconnect());
  return client;
}

export const startBroker = async (settings = {}) => new Broker((await freePorts(1))[0], settings).start();

/** @type {(schemaId: number, payload: number[]) => Buffer} */
export const framed = (schemaId, payload) => Buffer.from([0, 0, 0, schemaId >> 8, schemaId & 255, ...payload]);

// A proxy that serves the console below a path. `node proxy.js [BROKER_URL]` takes the page's files from this
// repository, so that a change needs no build.

import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { extname } from "node:path";
import { pipeline } from "node:stream";
import { fileURLToPath } from "node:url";

const PREFIX = "/tools/kafka/";
const PAGE = new URL("../../src/broker/web/console/page/", import.meta.url);
const TYPES = new Map(
  Object.entries({ ".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml" }),
);

/** @type {(brokerUrl: string, options?: {fromDisk?: boolean}) => Promise<{url: string, close: () => void}>} */
export async function startProxy(brokerUrl, { fromDisk = false } = {}) {
  const policy = (await fetch(brokerUrl)).headers.get("Content-Security-Policy") ?? "";
  const server = createServer((question, answer) => {
    const { url = "", method, headers } = question;
    if (!url.startsWith(PREFIX)) return answer.writeHead(404).end();
    // As nginx does, it decodes the slashes in a path.
    const path = url.slice(PREFIX.length - 1).replace(/^[^?]*/, (part) => part.replaceAll("%2F", "/"));
    const name = path === "/" ? "index.html" : path.match(/^\/console\/(\w[\w/-]*\.\w+)$/)?.[1];
    if (fromDisk && name && existsSync(new URL(name, PAGE))) {
      answer.writeHead(200, { "Content-Type": TYPES.get(extname(name)), "Content-Security-Policy": policy });
      return answer.end(readFileSync(new URL(name, PAGE)));
    }
    const passed = request(brokerUrl, { path, method, headers, agent: false }, (reply) => {
      pipeline(reply, answer.writeHead(reply.statusCode ?? 502, reply.headers), () => {});
    });
    passed.on("error", () => answer.destroy());
    answer.on("close", () => passed.destroy());
    return question.pipe(passed);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  return { url: `http://127.0.0.1:${port}${PREFIX}`, close: () => server.close().closeAllConnections() };
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  console.log((await startProxy(process.argv[2] ?? "http://localhost:9092", { fromDisk: true })).url);
}

// Copies the page's libraries from their packages: `node vendor.js`. With `--check`, it only compares.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";

const LIBRARIES = [
  { file: "preact.js", name: "preact", source: "dist/preact.mjs" },
  { file: "hooks.js", name: "preact", source: "hooks/dist/hooks.mjs" },
  { file: "htm.js", name: "htm", source: "dist/htm.mjs" },
];

for (const { file, name, source } of LIBRARIES) {
  const read = (path = "") => readFileSync(new URL(`node_modules/${name}/${path}`, import.meta.url), "utf8").trim();
  // The page's policy allows no import map, and the page has no source maps.
  const code = read(source)
    .replace('from"preact"', 'from"./preact.js"')
    .replace(/\n\/\/# sourceMappingURL.*/, "");
  // The licence is in the file, so that every copy of the program has it.
  const text = `/*! ${name} ${JSON.parse(read("package.json")).version}\n\n${read("LICENSE")}\n*/\n${code}\n`;
  const target = new URL(`../../src/broker/web/console/page/vendor/${file}`, import.meta.url);
  if (process.argv[2] === "--check") assert(readFileSync(target, "utf8") === text, `${file} differs from its package`);
  else writeFileSync(target, text);
}

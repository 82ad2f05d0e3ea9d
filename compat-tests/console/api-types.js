// Writes the types of the OpenAPI file for tsc. So the page cannot name a route or a field that the API does not have.

import { readFileSync, writeFileSync } from "node:fs";

const api = JSON.parse(readFileSync(new URL("../../src/broker/web/console/openapi.json", import.meta.url), "utf8"));

/** @type {(schema: any) => string} */
function typeOf(schema) {
  if (schema.$ref) return schema.$ref.split("/").at(-1);
  if (schema.enum) return schema.enum.map(JSON.stringify).join(" | ");
  if (schema.allOf) return [...schema.allOf, { ...schema, allOf: null }].map(typeOf).join(" & ");
  if (schema.anyOf) return schema.anyOf.map(typeOf).join(" | ");
  if (Array.isArray(schema.type)) return [...schema.type].map((type) => typeOf({ ...schema, type })).join(" | ");
  if (schema.type === "array") return `(${typeOf(schema.items)})[]`;
  if (schema.type !== "object") return schema.type?.replace("integer", "number") ?? "unknown";
  if (schema.additionalProperties) return `{ [name: string]: ${typeOf(schema.additionalProperties)} }`;
  const fields = Object.entries(schema.properties ?? {}).map(
    ([name, field]) => `${name}${schema.required?.includes(name) ? "" : "?"}: ${typeOf(field)}`,
  );
  return `{ ${fields.join("; ")} }`;
}

const [routes, answers, bodies] = /** @type {string[][]} */ ([[], [], []]);
for (const [path, methods] of Object.entries(api.paths)) {
  const route = path.replace("/api/", "");
  routes.push(`"${route}"`);
  for (const [method, { requestBody, responses }] of Object.entries(methods)) {
    const schema = (method === "get" ? responses[200] : requestBody)?.content?.["application/json"]?.schema;
    const type = schema ? typeOf(schema) : "undefined";
    if (method === "get") answers.push(`"${route}": ${type}`);
    else bodies.push(`"${method.toUpperCase()} ${route}": ${type}`);
  }
}
const types = Object.entries(api.components.schemas).map(([name, schema]) => `type ${name} = ${typeOf(schema)}`);
types.push(`type Route = ${routes.join(" | ")}`, `type Answers = { ${answers} }`, `type Bodies = { ${bodies} }`);
writeFileSync(new URL("api.d.ts", import.meta.url), `declare namespace Api {\n${types.join("\n")}\n}\n`);

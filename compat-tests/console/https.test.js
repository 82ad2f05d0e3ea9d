// A listener with TLS and logins.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { after, test } from "node:test";
import { Broker, cleanUp, cleanups, freePorts } from "./broker.js";
import { visit } from "./browser.js";

after(cleanUp);

/** A file with a key and its certificate. */
function keyStore() {
  const folder = mkdtempSync(`${tmpdir()}/ottla-console-`);
  cleanups.push(() => rmSync(folder, { recursive: true }));
  const args = "req -x509 -newkey rsa:2048 -nodes -keyout - -subj /CN=ottla -addext subjectAltName=IP:127.0.0.1";
  writeFileSync(`${folder}/broker.pem`, execFileSync("openssl", args.split(" "), { stdio: "pipe" }));
  return `${folder}/broker.pem`;
}

test("over HTTPS, a user logs in, creates a topic, and logs out", async () => {
  const [port, tlsPort] = await freePorts(2);
  const broker = await new Broker(port, {
    listeners: `PLAINTEXT://127.0.0.1:${port},SASL_SSL://127.0.0.1:${tlsPort}`,
    "ssl.keystore.type": "PEM",
    "ssl.keystore.location": keyStore(),
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.sasl_ssl.plain.sasl.jaas.config":
      'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="wonder";',
  }).start();
  // No authority that the browser knows has signed the certificate.
  const alice = await visit(`https://127.0.0.1:${tlsPort}/`, { ignoreHTTPSErrors: true });
  await alice.open();
  await alice.fill({ User: "alice", Password: "wonder" });
  await alice.press("Enter");
  await alice.sees("All is well");
  const [cookie] = await alice.page.context().cookies();
  assert.deepEqual([cookie.secure, cookie.httpOnly, cookie.sameSite], [true, true, "Strict"]);

  const answer = await alice.page.reload();
  assert.equal((await answer?.securityDetails())?.subjectName, "ottla");
  await alice.click("New topic");
  await alice.type("sealed");
  await alice.submit(/sealed/);
  assert.deepEqual(await (await broker.admin()).listTopics(), ["sealed"]);
  alice.assertNoFaults();

  await Promise.all([alice.page.waitForEvent("load"), alice.click("Log out")]);
  await alice.sees("Password");
  await alice.page.context().addCookies([cookie]);
  assert.equal(await alice.page.evaluate(async () => (await (await fetch("api/session")).json()).user), null);
});

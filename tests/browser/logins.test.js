// Logs in with passwords and tokens, over TLS, beside other visitors, and after a session's end.

import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { writeFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";
import { visit } from "./phone.js";
import { launch, local, scratch, serve, stopAll, times } from "./rig.js";

const ISSUER = "https://login.example";
const AS_ADMIN = "--user admin --password-file password --ssl-ca ca/ca.crt";
const keys = generateKeyPairSync("ed25519");
const mishaps = [];
let node, browser;

const run = (line) => String(node.run(`${line} ${AS_ADMIN}`));

before(async () => {
  writeFileSync(`${scratch}/password`, "secret");
  const jwks = { keys: [keys.publicKey.export({ format: "jwk" })] };
  writeFileSync(`${scratch}/keys.json`, JSON.stringify(jwks));
  local("cert create-ca ca");
  local("cert create-node ca --host 127.0.0.1");
  const flags = [
    "--shards 1 --segment-bytes 32MiB --listeners SASL_SSL://127.0.0.1:0 --page-tls",
    "--ssl-certificate ca/node.crt --ssl-key ca/node.key",
    "--bootstrap-user admin --bootstrap-password-file password",
    `--sasl-oauthbearer-jwks-endpoint-url file:${scratch}/keys.json`,
    `--sasl-oauthbearer-expected-issuer ${ISSUER} --sasl-oauthbearer-expected-audience kafka`,
  ];
  [node, browser] = await Promise.all([serve(flags.join(" ")), launch()]);
  for (const bits of [256, 512])
    run(`user create only-${bits} --mechanism SCRAM-SHA-${bits} --new-password-file password`);
  run("acl enable");
  run("topic create orders -p 1");
  run("acl allow tina describe,read --topic orders");
});

afterEach(async () => {
  for (const context of browser.contexts()) await context.close();
  assert.deepEqual(mishaps.splice(0), []);
});

after(async () => {
  stopAll();
  await browser?.close();
});

function token(claims) {
  const now = Math.floor(Date.now() / 1000);
  const all = { iss: ISSUER, aud: "kafka", sub: "tina", iat: now, exp: now + 3600, ...claims };
  const part = (object) => Buffer.from(JSON.stringify(object)).toString("base64url");
  const text = `${part({ alg: "EdDSA" })}.${part(all)}`;
  return `${text}.${sign(null, Buffer.from(text), keys.privateKey).toString("base64url")}`;
}

/** Opens a tab. The browser doesn't know the node's CA, and is told to go on. */
async function open(path) {
  const tab = await visit(browser, mishaps, { ignoreHTTPSErrors: true });
  return { ...tab, response: await tab.page.goto(`${node.url}#/${path}`) };
}

async function logIn({ fill, click }, user, password = "secret") {
  await fill({ User: user, Password: password }, "main");
  await click("Log in");
}

/** Ends a tab's session at the node, as time does. */
const expire = (page) =>
  page.evaluate(() => {
    const headers = { "Hutong-Session": sessionStorage.getItem("hutong-session") };
    return fetch("api/session", { method: "DELETE", headers }).then(() => {});
  });

test("the page has TLS with its listener's certificate, and takes a token", async () => {
  const wary = await browser.newPage();
  await assert.rejects(wary.goto(node.url), /ERR_CERT_AUTHORITY_INVALID/);
  const { page, response, click, fill, look, see } = await open("topic?topic=orders");
  assert.equal((await response.securityDetails()).protocol, "TLS 1.3");

  await page.getByLabel("Mechanism").selectOption("OAUTHBEARER");
  await fill({ Token: token({ aud: "other" }) }, "main");
  await click("Log in");
  await see(/is refused; check the token's issuer, audience and expiry\.$/, "main");
  await look("token");
  await fill({ Token: token() }, "main");
  await click("Log in");
  await see("No records.", "main");
  assert.equal(await page.locator("#account span").textContent(), "tina");

  await click("Send record");
  await fill({ Value: "forbidden" });
  await click("Send record");
  await see("the user lacks a right, which an administrator gives with 'hutong acl allow");
  assert.doesNotMatch(await page.locator("dialog .alert").textContent(), /[A-Z]_[A-Z]/);
});

test("users with either mechanism of SCRAM log in while a stranger guesses", async () => {
  const users = ["only-256", "only-512"];
  const [stranger, ...tabs] = await Promise.all(times(3, () => open("topics")));
  await logIn(stranger, "admin", "wrong");
  await stranger.see(/check the user's name and password\.$/, "main");
  await stranger.page.evaluate(() => {
    const body = "mechanism=SCRAM-SHA-512&user=admin&password=wrong";
    const options = { method: "POST", body, headers: { "Hutong-Session": "none" } };
    const guess = () => fetch("api/session", options).then(guess, guess);
    for (let at = 0; at < 3; at++) guess();
  });
  await Promise.all(tabs.map((tab, at) => logIn(tab, users[at])));
  await Promise.all(tabs.map((tab) => tab.see("No topics to show", "main")));
});

test("an open form outlasts its session, and a page without one asks for a login", async () => {
  const tab = await open("topic?topic=orders");
  const { page, click, fill, look, see } = tab;
  const asked = () => page.locator("dialog [type=password]:focus").waitFor();
  await logIn(tab, "admin");
  await click("Send record");
  // It is larger than a request of a visitor without a session may be.
  const value = "typed with care ".repeat(5000);
  await fill({ Value: value });
  await expire(page);
  await click("Send record");
  await asked();
  await see("Your session has ended");
  await look("expired");
  await fill({ Password: "secret" });
  await click("Log in");
  await see("You are logged in again");
  assert.equal(run("consume orders -e"), "");

  // This time the producer's id has come, and the request with the record is refused.
  const late = async (route) => {
    await expire(page);
    await route.continue();
  };
  await page.route("**/api/change/*", late, { times: 1 });
  await click("Send record");
  await asked();
  await fill({ Password: "secret" });
  await click("Log in");
  await see("You are logged in again");
  await click("Send record");
  await see("The record is at offset 0");
  assert.equal(run("consume orders -e -f %v"), value);

  await click("Close");
  await expire(page);
  await page.getByRole("heading", { name: "Log in" }).waitFor();
});

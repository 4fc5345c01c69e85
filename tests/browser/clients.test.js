// Finds out who writes to a topic, and checks that a visitor sees no topic that is hidden from it.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { lookAt } from "./look.js";
import { launch, scratch, serve, stopAll } from "./rig.js";

const HOSTILE = `<img/src=x/onerror=alert(1)>\u202e${"long".repeat(40)}`;
const PHONE = { width: 360, height: 740 };
let browser, page;

before(async () => {
  browser = await launch();
});

beforeEach(async () => {
  page = await browser.newPage();
  page.setDefaultTimeout(120_000);
});

afterEach(async () => {
  await page.close();
  stopAll();
});

after(() => browser?.close());

const click = (name) => page.getByRole("link", { name, exact: true }).first().click();

/** Waits for a row of a table that has all these texts. */
const row = (...texts) =>
  texts
    .reduce((rows, hasText) => rows.filter({ hasText }), page.locator("main tbody tr"))
    .first()
    .waitFor();

test("a topic shows its producers, also those that have gone", async () => {
  const node = await serve("--dev --segment-bytes 32MiB --listen 127.0.0.1:0");
  for (const topic of ["orders", "quiet"]) node.run(`topic create ${topic}`);
  const till = node.kcat("-P -t orders -X client.id=till-17");
  // kcat reads whole blocks, and skips empty lines.
  till.stdin.write(`${"x".repeat(100_000)}${"\n".repeat(10_000)}`);
  node.kcat(`-P -t orders -X client.id=${HOSTILE}`).stdin.end("record\n");
  node.kcat("-C -t quiet -X client.id=watcher");

  await page.setViewportSize(PHONE);
  await page.goto(`${node.url}#/topic?topic=orders`);
  await click("Producers");
  await row("till-17", "ANONYMOUS", "127.0.0.1", /librdkafka \d/, "97.7 KiB");
  await row("<img/src=x/onerror=alert(1)>\\u202e", "disconnected");
  assert.equal(await page.locator("main img").count(), 0);
  assert.equal(await page.locator("main tbody tr").count(), 2);
  assert.ok(await page.getByText("127.0.0.1").first().isVisible(), "a phone shows the address");
  await lookAt(page, "producers");

  await click("Clients");
  await row("watcher", "quiet", "no record yet");
  await row("till-17", "orders");
  await lookAt(page, "clients");
  await page.getByRole("searchbox").fill("QUIET");
  await page.getByText("till-17").waitFor({ state: "detached" });
  await row("watcher");

  await click("ANONYMOUS");
  await page.getByRole("heading", { name: "Clients of user ANONYMOUS" }).waitFor();
  await row("till-17");
  await page.goto(`${node.url}#/clients?user=nobody`);
  await page.getByText("No clients to show.").waitFor();
  node.run("topic delete orders");
  await page.goto(`${node.url}#/clients?topic=orders`);
  await row("till-17", "orders deleted");
  assert.equal(await page.getByText("watcher").count(), 0);
});

test("a group and its clients name no topic that the visitor may not describe", async () => {
  writeFileSync(`${scratch}/pw`, "pw");
  const node = await serve(
    "--shards 1 --segment-bytes 32MiB --group-initial-rebalance-delay-ms 0" +
      " --listeners SASL_PLAINTEXT://127.0.0.1:0 --bootstrap-user ann --bootstrap-password-file pw",
  );
  const asAnn = (line) => `${line} --user ann --password-file pw`;
  node.run(asAnn("user create bob --new-password-file pw"));
  node.run(asAnn("acl allow bob describe --topic orders --group billing"));
  for (const topic of ["orders", "salaries"]) node.run(asAnn(`produce ${topic}`), "a");
  node.start(asAnn("consume orders salaries --group billing"));
  const answers = [];
  page.on("response", (response) => answers.push(response.text().catch(() => "")));

  await page.setViewportSize(PHONE);
  await page.goto(`${node.url}#/groups`);
  await page.getByLabel("User").fill("bob");
  await page.getByLabel("Password").fill("pw");
  await page.keyboard.press("Enter");
  await row("billing", "Stable", "orders");
  await click("billing");
  await row("orders");
  await row("hutong", "127.0.0.1");
  await click("Clients");
  await page.getByText("needs the right DESCRIBE on the cluster").waitFor();

  node.run(asAnn("acl allow bob describe --cluster"));
  await page.goto(`${node.url}#/topic?topic=orders&tab=Producers`);
  await row("hutong", "ann");
  await click("Clients");
  await row("ann", "orders");
  const told = (await Promise.all(answers.splice(0))).join("\n");
  assert.ok(told.includes('"orders"') && !told.includes("salaries"));
});

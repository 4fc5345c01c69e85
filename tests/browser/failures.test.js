// One failure doesn't spoil a whole search or download.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { lookAt } from "./look.js";
import { times } from "./rig.js";
import { leaders, oneNode, threeNodes, visit } from "./visit.js";

const lines = (keys) => keys.map((key) => `${key}:value\n`).join("");

/** Clicks on Download, and returns the keys in the file. */
async function savedKeys({ page, click }, meanwhile) {
  const coming = page.waitForEvent("download");
  await click("Download");
  await meanwhile?.();
  const saved = String(readFileSync(await (await coming).path()));
  return saved
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line).key);
}

test("a search follows a partition to its new leader", async () => {
  const nodes = await threeNodes();
  const keys = times(120, String);
  nodes[0].run("topic create orders -p 1 -r 3");
  nodes[0].run("produce orders -K :", lines(keys));
  const [leader] = await leaders(nodes[0], "orders");
  const tab = await visit(`${nodes[(leader + 1) % 3].url}#/topic?topic=orders&from=oldest`);
  await tab.see("50 records.");
  nodes[leader].kill();
  // On a busy machine the election may outlast the search's patience.
  while ((await tab.finish()).length < keys.length) await tab.click("Try again");
  assert.deepEqual(await tab.keys(), keys);
  await tab.see("120 records. That is all.");
});

test("a partition without a leader is named, and is searched when it is back", async () => {
  const [node, , other] = await threeNodes();
  node.run("topic create single -p 3 -r 1");
  const led = await leaders(node, "single");
  for (const [partition, leader] of led.entries())
    node.run(`produce single -p ${partition} -K :`, lines([`on-${leader}`]));
  other.signal("SIGSTOP");
  const tab = await visit(`${node.url}#/access`);
  await tab.see("Node 2 is down.");
  await tab.page.goto(`${node.url}#/topic?topic=single`);
  await tab.see("2 records. Some offsets couldn't be read.");
  await tab.see(`Partition ${led.indexOf(2)} has no leader.`);
  other.signal("SIGCONT");
  await leaders(node, "single");
  while ((await tab.finish()).length < 3) await tab.click("Try again");
  await tab.see("3 records. That is all.");

  other.kill();
  assert.deepEqual((await savedKeys(tab)).sort(), ["on-0", "on-1"]);
  await tab.see("Saved 2 of 3 records. 1 couldn't be read");
});

test("a download has all that was found, except what has expired, and shows its progress", async () => {
  const node = await oneNode();
  const keys = times(1100, String);
  node.run("topic create orders -p 1");
  node.run("produce orders -K :", lines(keys));
  const tab = await visit(`${node.url}#/topic?topic=orders&from=oldest`);
  await tab.see("50 records.");
  assert.deepEqual(await savedKeys(tab), keys.slice(0, 50));
  await tab.see("Saved 50 records. The search isn't finished");
  assert.deepEqual(await tab.finish(), keys.slice(100));
  await tab.see("1,100 records. That is all. The table shows the last 1,000 of them.");

  node.run("topic trim orders --before 30 --execute");
  const isLast = (url) => url.searchParams.get("offsets")?.endsWith(",1099]");
  const held = new Promise((hold) => tab.page.route(isLast, hold, { times: 1 }));
  const saved = await savedKeys(tab, async () => {
    const route = await held;
    await tab.see(/Saving… [1-9][\d,]* of 1,100 records/);
    await route.abort();
  });
  assert.deepEqual(saved, keys.slice(30));
  await tab.see("Saved 1,070 of 1,100 records. 30 had expired or been deleted.");
  await tab.search({ key: "1099" });
  await savedKeys(tab);
  await lookAt(tab.page, "saved");
});

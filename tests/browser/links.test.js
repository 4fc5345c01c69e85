// A link shows the same thing to everybody, and Back returns to what was shown before.

import assert from "node:assert/strict";
import { test } from "node:test";
import { lookAt } from "./look.js";
import { jsonLines, times } from "./rig.js";
import { oneNode, until, visit } from "./visit.js";

const HOUR = 3_600_000;
const NOON = Date.UTC(2026, 0, 15, 12);

async function withOrders(records) {
  const node = await oneNode();
  node.run("topic create orders -p 1 -c retention.ms=-1");
  node.run("produce orders --json", jsonLines(records));
  return [node, `${node.url}#/topic?topic=orders`];
}

test("a record has an address, and Back closes it and returns to earlier searches", async () => {
  const [node, url] = await withOrders(times(3, (it) => ({ key: `k${it}`, value: `v${it}` })));
  const { page, see, click, keys, search } = await visit(url);
  const shows = (wanted) => until(async () => String(await keys()) === wanted);
  const dialog = page.locator("dialog");
  assert.deepEqual(await search({ key: "k2" }), ["k2"]);
  assert.deepEqual(await search({ key: "k1" }), ["k1"]);
  const list = await page.locator(".records tbody").elementHandle();
  await click("Open offset 1");
  await click("Copy link");
  await see("Copied.", "dialog");
  await lookAt(page, "linked");
  const [copied, shown] = [await page.evaluate("navigator.clipboard.readText()"), page.url()];

  await page.goBack();
  await dialog.waitFor({ state: "detached" });
  assert.ok(await list.evaluate((it) => it.isConnected), "the list is kept");
  await page.goForward();
  await see("v1", "dialog");
  await click("Close");
  await page.waitForURL((it) => !it.hash.includes("record="));
  await page.goBack();
  await shows("k2");
  assert.equal(await page.locator("[name=key]").inputValue(), "k2");
  await page.goBack();
  await shows("k2,k1,k0");

  const other = await visit(shown);
  await other.see("v1", "dialog");
  await other.page.goto(`${url}&record=0-7`);
  await other.see("There is no record at this offset", "dialog");
  await other.page.goto(copied);
  await other.see("v1", "dialog");
  node.run("topic delete orders --purge");
  node.run("topic create orders -p 1");
  node.run("produce orders", "a\nb\n");
  await other.page.reload();
  await other.see("The topic was deleted, and a new one has its name", "dialog");
});

test("a search by time finds the same records in another country", async () => {
  const record = (hour) => ({ key: `h${hour}`, value: "", timestamp: NOON + hour * HOUR });
  const [, url] = await withOrders(times(12, record));
  const berlin = await visit(url, "Europe/Berlin");
  const fields = { from: "time", time: "2026-01-15T15:00", until: "2026-01-15T17:00" };
  assert.deepEqual(await berlin.search(fields), ["h2", "h3"]);
  await berlin.see("Time in Europe/Berlin");

  const tokyo = await visit(berlin.page.url(), "Asia/Tokyo");
  assert.deepEqual(await tokyo.finish(), ["h2", "h3"]);
  assert.equal(await tokyo.page.locator("[name=time]").inputValue(), "2026-01-15T23:00");
  assert.deepEqual(await tokyo.search({ until: "2026-01-16T00:00" }), ["h2"]);

  const zoneless = await visit(`${url}&${new URLSearchParams(fields)}`, "Europe/Berlin");
  assert.deepEqual(await zoneless.finish(), ["h2", "h3"]);
});

test("a key is matched exactly, and text that is copied from a record finds it", async () => {
  const [, url] = await withOrders([
    { key: "order-1", value: '{"id":1,"items":[{"sku":"a, b"},{}],"paid":true}' },
    { key: "order-10", value: '{"id" : 10,\n    "items" : [{"sku" : "a,b"}]}' },
    { key: "my-order-1", value: "two\nlines \u202e" },
  ]);
  const { page, click, search } = await visit(url);
  const all = ["order-1", "order-10", "my-order-1"];
  assert.deepEqual(await search({ from: "oldest", key: "order-1" }), all);
  assert.deepEqual(await search({ keyAs: "exact" }), ["order-1"]);
  assert.deepEqual(await search({ keyAs: "exactHex", key: "6f726465722d31" }), ["order-1"]);
  await lookAt(page, "exact");

  for (const [offset, key] of all.entries()) {
    await search({ key: "", value: "" });
    await click(`Open offset ${offset}`);
    await page.locator("[aria-label=Value] pre").selectText();
    await page.keyboard.press("Control+C");
    await click("Close");
    await page.locator("[name=value]").press("Control+V");
    assert.deepEqual(await search({}), [key]);
  }
  assert.deepEqual(await search({ value: '"sku": "a, b"' }), ["order-1"]);
  assert.deepEqual(await search({ value: '"id": 10, "items": [' }), ["order-10"]);
});

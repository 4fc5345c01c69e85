// A visitor's tab of the browser, and the nodes that it looks at.

import assert from "node:assert/strict";
import { after, afterEach, before } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { freeAddress, launch, serve, stopAll, times } from "./rig.js";

const PATIENCE_MS = 180_000;
const SMALL = "--dev --segment-bytes 32MiB --shards 1";
const errors = [];
let browser;

before(async () => {
  browser = await launch();
});

afterEach(async () => {
  for (const context of browser.contexts()) await context.close();
  stopAll();
  assert.deepEqual(errors.splice(0), []);
});

after(() => browser?.close());

export const oneNode = () => serve(`${SMALL} --listen 127.0.0.1:0`);

export async function threeNodes() {
  const peers = (await Promise.all(times(3, freeAddress))).map((address, id) => `${id}@${address}`);
  const flags = `${SMALL} --cluster-id shop --peers ${peers}`;
  return Promise.all(times(3, (id) => serve(`${flags} --node-id ${id}`)));
}

/** Waits until `isSo` returns true. An error counts as false, since a leader may be changing. */
export async function until(isSo) {
  for (const end = Date.now() + PATIENCE_MS; ; await sleep(200)) {
    try {
      assert.ok(await isSo(), `waited in vain: ${isSo}`);
      return;
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

/** The node that leads each partition of a topic. */
export async function leaders(node, topic) {
  let found;
  await until(async () => {
    const headers = { "Hutong-Session": "none" };
    const answer = await fetch(`${node.url}api/partitions?topic=${topic}`, { headers });
    found = (await answer.json()).rows.map((row) => row.leader);
    return !found.includes(null);
  });
  return found;
}

/** Opens a tab of a browser of its own. */
export async function visit(url, timezoneId = "UTC") {
  const permissions = ["clipboard-read", "clipboard-write"];
  const page = await browser.newPage({ timezoneId, permissions });
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => errors.push(error.stack));
  await page.goto(url);
  const keys = () => page.locator("td.key").allTextContents();
  const click = (name) => page.getByRole("button", { name, exact: true }).last().click();
  const status = page.locator(".records .bar:not(:has([aria-disabled])) > [role=status]");

  /** Lets the search find all that it can, and returns the keys of the table. */
  async function finish() {
    while (/so far/.test(await status.textContent())) await click("More");
    return keys();
  }

  async function search(fields) {
    for (const [name, value] of Object.entries(fields)) {
      const field = page.locator(`[name=${name}]`);
      const isList = ["from", "keyAs", "show"].includes(name);
      await (isList ? field.selectOption(value) : field.fill(value));
    }
    await click("Search");
    return finish();
  }

  const see = (text, within = "body") => page.locator(within).getByText(text).first().waitFor();
  return { page, see, click, keys, finish, search };
}

// Causes each trouble that the page warns of, on real nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { lookAt } from "./look.js";
import { freeAddress, launch, serve, stopAll, times } from "./rig.js";

const HOSTILE = "<img/src=x/onerror=alert(1)>&a=#?";
const SMALL = "--dev --segment-bytes 32MiB";
const PATIENCE_MS = 120_000;
let browser, page;

before(async () => {
  browser = await launch();
});

beforeEach(async () => {
  page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  await page.clock.install();
});

afterEach(async () => {
  await page.close();
  stopAll();
});

after(() => browser?.close());

async function until(isSo, explain = () => isSo) {
  for (const end = Date.now() + PATIENCE_MS; !(await isSo()); await sleep(200))
    if (Date.now() > end) assert.fail(`waited in vain: ${await explain()}`);
}

const warnings = () => page.locator("#trouble p").allTextContents();

/** Lets the browser's time run fast until the warnings have this text. */
function see(text, isShown = true) {
  const isSo = async () => {
    await page.clock.fastForward(3000);
    return (await warnings()).join("\n").includes(text) === isShown;
  };
  return until(isSo, async () => `${text} in ${await warnings()}`);
}

/** Starts a member that never commits, unless `flags` say so. */
const join = (node, group, topic, flags = "-X enable.auto.offset.store=false") =>
  node.kcat(`${flags} -X heartbeat.interval.ms=200 -G ${group} ${topic}`);

const commit = (node, group, topic, offset) =>
  node.run(`group reset-offsets ${group} --topic ${topic} --to-offset ${offset} --execute`);

const json = (node, line) => JSON.parse(node.run(`${line} --json`));

/** Writes a record in a transaction, which is committed when the input ends. */
async function begin(node, id, topic) {
  const writer = node.kcat(
    `-P -t ${topic} -X transactional.id=${id} -X transaction.timeout.ms=900000`,
  );
  // kcat reads whole blocks, and skips empty lines.
  writer.stdin.write(`record${"\n".repeat(10_000)}`);
  await until(() => json(node, `transaction describe --topic ${topic}`).length > 0);
  return writer;
}

async function transact(node, topic) {
  const writer = await begin(node, "till", topic);
  await Promise.all([once(writer, "close"), writer.stdin.end()]);
  await until(() => json(node, `transaction describe --topic ${topic}`).length === 0);
}

test("one partition that stands still is named, and healthy groups are not", async () => {
  const node = await serve(`${SMALL} --listen 127.0.0.1:0`);
  node.run("topic create delayed -c hutong.delay.ms=1h");
  for (const topic of ["delayed", "old", "new", "marked", "aborted"])
    node.run(`produce ${topic}`, "a");
  await transact(node, "marked");
  await begin(node, "gone", "aborted");
  node.run("transaction abort gone");
  for (const [topic, offset] of Object.entries({ delayed: 0, marked: 2, aborted: 1 }))
    commit(node, "healthy", topic, offset);
  // The group has left the topic "new", and begins at the end of "old".
  commit(node, "healthy", "new", 0);
  join(node, "healthy", "delayed marked aborted old");
  join(node, "silent", "new");
  node.run("topic create clicks -p 2");
  for (const partition of [0, 1]) node.run(`produce clicks -p ${partition}`, "a");
  commit(node, HOSTILE, "clicks", 0);
  join(node, HOSTILE, "clicks");
  join(node, HOSTILE, "clicks", "-X auto.commit.interval.ms=100");
  await until(() => json(node, "group list --state stable").length === 3);
  const members = () => json(node, `group describe ${HOSTILE}`)[0].members;
  await until(() => members().every((it) => it.partitions.length === 1));

  await page.goto(`${node.url}#/access`);
  await until(async () => {
    for (const partition of [0, 1]) node.run(`produce clicks -p ${partition}`, "a");
    await page.clock.fastForward(5000);
    return /stands still in partition \d of clicks, with/.test(await warnings());
  }, warnings);
  node.run("produce new", "b");
  await see("Consumer group silent stands still in partition 0 of new, with 1 record to read");
  const named = await page.locator("#trouble a:first-child").allTextContents();
  assert.deepEqual(named.sort(), [HOSTILE, "silent"]);
  await lookAt(page, "trouble");

  node.run("topic alter delayed --delete-config hutong.delay.ms");
  await see("Consumer group healthy stands still in partition 0 of delayed, with 1 record");
  commit(node, "fourth", "old", 0);
  join(node, "fourth", "old");
  await see("So do 1 more.");
});

test("a group that waits behind a marker names its transaction, which the page aborts", async () => {
  const node = await serve(`${SMALL} --listen 127.0.0.1:0`);
  node.run("topic create orders");
  await transact(node, "orders");
  await begin(node, "billing-1", "orders");
  commit(node, "readers", "orders", 1);
  join(node, "readers", "orders");
  await page.goto(`${node.url}#/access`);
  await see("Consumer group readers waits for transaction billing-1");
  await page.getByRole("link", { name: "transaction billing-1" }).click();
  await page.getByText("15 min").waitFor();
  await lookAt(page, "transactions");
  await page.getByRole("button", { name: "Abort" }).click();
  await page.locator("dialog form > button").click();
  await see("readers", false);
});

test("a full disk is named", async () => {
  const mount = 'mkdir -p data && mount -t tmpfs -o size=100M none data && exec "$0" "$@"';
  const node = await serve(`${SMALL} --listen 127.0.0.1:0`, ["unshare", "-rm", "sh", "-c", mount]);
  const records = `${"x".repeat(900_000)}\n`.repeat(120);
  // The producer is killed with input left.
  node
    .start("produce large")
    .stdin.on("error", () => {})
    .write(records);
  await page.goto(`${node.url}#/access`);
  await see("Node 0 is out of disk space");
});

test("racks, new replicas, nodes that are down and a lost majority are named", async () => {
  const addresses = await Promise.all(times(4, freeAddress));
  const peers = addresses.map((address, id) => `${id}@${address}`);
  const flags = `${SMALL} --cluster-id shop --peers ${peers.slice(0, 3)}`;
  const nodes = await Promise.all(
    ["a", "a", "b"].map((rack, id) => serve(`${flags} --node-id ${id} --rack ${rack}`)),
  );
  await page.goto(`${nodes[0].url}#/access`);
  await see("Mind the racks: the loss of rack a would stop");
  nodes[0].run(`cluster add ${peers[3]} --wait 0`);
  await see("Replicas on node 3 aren't filled yet");
  nodes[0].run("cluster remove 3");
  nodes[0].run("topic create single -p 3 -r 1");
  await see("ode 3", false);

  nodes[2].kill();
  await see("Node 2 is down. The others go on.\nThere is no leader for 1 of");
  nodes[1].kill();
  await see("The majority is lost. Nodes 1, 2 are down");
  await see("The state of consumers is unknown");
  await lookAt(page, "majority");
});

test("a leader that was moved off an overloaded node is listed with the reason", async () => {
  const peers = (await Promise.all(times(2, freeAddress))).map((address, id) => `${id}@${address}`);
  const flags = `${SMALL} --cluster-id shop --peers ${peers} --groups 3`;
  const [node, other] = await Promise.all(times(2, (id) => serve(`${flags} --node-id ${id}`)));
  node.run("topic create clicks -p 2");
  node.run("cluster config set hutong.balance.busy.bytes.per.second=1 hutong.balance.delay.ms=3s");
  await page.goto(`${other.url}#/nodes`);
  const row = page.getByRole("row", { name: /node 0 to node 1.*Shard 0 of node 0 wrote/ });
  let crowdAt = 0;
  await until(async () => {
    // A new cluster spreads its leaders once it knows all shards, which may undo these transfers.
    if (Date.now() >= crowdAt) {
      for (const group of [1, 2]) node.run(`cluster transfer ${group} 0`);
      crowdAt = Date.now() + 30_000;
    }
    for (const partition of [0, 1]) node.run(`produce clicks -p ${partition}`, "a");
    await page.clock.fastForward(3000);
    return (await row.count()) > 0;
  });
  await lookAt(page, "moves");
});

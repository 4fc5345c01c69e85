// What the page shows is current, or the page says that it isn't.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { test } from "node:test";
import { lookAt } from "./look.js";
import { times } from "./rig.js";
import { leaders, oneNode, threeNodes, until, visit } from "./visit.js";

const SILENT = /What is shown is from \d{4}-.*\. Node 0, which serves this page, doesn't answer/;

/** A network between the browser and a node. While it is cut, nothing arrives and nothing fails. */
async function network(node, t) {
  const [{ hostname, port }, sockets] = [new URL(node.url), new Set()];
  let isCut = false;
  const server = createServer((near) => {
    const far = connect(port, hostname);
    for (const [from, to] of [
      [near, far],
      [far, near],
    ]) {
      sockets.add(from);
      from.on("data", (bytes) => isCut || to.write(bytes));
      from.on("close", () => isCut || to.end()).on("error", () => {});
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const reset = () => {
    for (const socket of sockets) socket.destroy();
    sockets.clear();
  };
  t.after(() => server.close() && reset());
  return {
    url: `http://127.0.0.1:${server.address().port}/`,
    cut: () => {
      isCut = true;
    },
    /** The node has forgotten its connections meanwhile. */
    mend: () => {
      reset();
      isCut = false;
    },
  };
}

test("a node that hangs and a cut network are named, and the page recovers", async (t) => {
  const node = await oneNode();
  node.run("produce orders -K :", "old:1\n");
  const { url, cut, mend } = await network(node, t);
  const { page, see, keys } = await visit(url);
  await see("Served by node 0");
  await see("1 of 1");
  node.signal("SIGSTOP");
  await see(SILENT);
  await lookAt(page, "silent");
  node.signal("SIGCONT");
  await page.locator("#old").waitFor({ state: "hidden" });

  await page.goto(`${url}#/topic?topic=orders&from=live`);
  await see("0 new records");
  cut();
  node.run("produce orders -K :", "new:2\n");
  await see(SILENT);
  mend();
  await see("1 new record.");
  assert.deepEqual(await keys(), ["new"]);
  await page.locator("#old").waitFor({ state: "hidden" });
});

test("the overview shows a small busy topic among large idle ones", async (t) => {
  const node = await oneNode();
  for (const name of times(7, (number) => `archive-${number}`))
    node.run(`produce ${name} --whole`, "x".repeat(500_000));
  const producer = node.start("produce clicks");
  producer.stdin.on("error", () => {});
  const timer = setInterval(() => producer.stdin.write("a\n"), 200);
  t.after(() => clearInterval(timer));
  const { see } = await visit(node.url);
  await see("clicks", "[aria-label=Topics] tbody tr:first-child");
});

test("Live says what it waits for, and shows a new topic from its first record", async () => {
  const node = await oneNode();
  node.run("topic create orders -p 1");
  node.run("produce orders -K :", "old:1\n".repeat(5));
  const { page, see, keys } = await visit(`${node.url}#/topic?topic=orders&from=live`);
  await see("0 new records");
  const writer = node.kcat(
    "-P -t orders -K : -X transactional.id=till -X transaction.timeout.ms=900000",
  );
  // kcat reads whole blocks, and skips empty lines.
  writer.stdin.write(`held:1${"\n".repeat(10_000)}`);
  await see("The newest records of 1 partition wait behind a transaction that is open.");
  await lookAt(page, "live-held");
  writer.stdin.end();
  await see("held", "td.key");
  await page.getByText("wait behind").waitFor({ state: "hidden" });

  // The page sees neither the missing topic nor the empty one.
  await page.context().setOffline(true);
  node.run("topic delete orders --purge");
  node.run("topic create orders -p 1");
  node.run("produce orders -K :", times(9, (number) => `new-${number}:1\n`).join(""));
  await page.context().setOffline(false);
  await see("9 new records. Waiting for more… The topic is new");
  assert.deepEqual(await keys(), times(9, (number) => `new-${number}`).reverse());
});

test("what another node's hang leaves out is named, and its old records aren't new", async () => {
  const [node, , other] = await threeNodes();
  node.run("topic create single -p 3 -r 1");
  node.run("topic create safe -p 1 -r 3");
  const partition = (await leaders(node, "single")).indexOf(2);
  node.run(`produce single -p ${partition} -K :`, "old:1\n");
  const { page, see, keys } = await visit(node.url);
  await see("3 of 3");
  other.signal("SIGSTOP");
  await see("so these take no records: 1 partition of single.", "#trouble .bad");
  await see("without 1 topic", ".tile:has-text('Records/s')");
  await see("without 1 topic", ".tile:has-text('Stored')");
  await see("without node 2", ".tile:has-text('Produced')");
  await lookAt(page, "partial");

  await page.goto(`${node.url}#/topic?topic=single&from=live`);
  await see("0 new records");
  other.signal("SIGCONT");
  await leaders(node, "single");
  node.run(`produce single -p ${partition} -K :`, "new:2\n");
  await see("new", "td.key");
  assert.deepEqual(await keys(), ["new"]);

  node.run("topic delete single --purge");
  other.kill();
  await see("No topic that you can see has a partition there", "#trouble .warn");
  await until(async () => (await page.locator("#trouble .bad").count()) === 0);
});

test("a drained node is marked, and a move is shown at its topic by nodes", async () => {
  const [node, , other] = await threeNodes();
  node.run("topic create orders -p 3 -r 1");
  const partition = (await leaders(node, "orders")).indexOf(1);
  node.run("cluster drain 2 --wait 0");
  const { page, see } = await visit(node.url);
  await see("1 drained");
  await page.goto(`${node.url}#/nodes`);
  await see("drained", "[aria-label=Nodes] tbody tr:last-child");

  // The move waits for the replica on this node.
  other.kill();
  await see("Node 2 is down.");
  await until(() => node.run(`topic move orders -p ${partition} --to-nodes 0,1,2 --wait 0`));
  const row = page.getByRole("row", { name: /node 1 nodes 0, 1, 2 .* waits, because/ });
  await row.waitFor();
  await lookAt(page, "drained");
  await row.getByRole("link", { name: "orders" }).click();
  await see("orders", "h1");
  await row.waitFor();
  await lookAt(page, "move");
});

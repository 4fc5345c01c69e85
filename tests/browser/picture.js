// Prints the picture of the README: three nodes, after a minute of made-up traffic.

import { setPriority } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { freeAddress, launch, serve, stopAll, times } from "./rig.js";

/** The partitions of each topic, its records a second, and the group that reads it. */
const TOPICS = {
  "page-views": [12, 2400, "analytics"],
  orders: [6, 640, "billing"],
  payments: [6, 410, "fraud-check"],
  shipments: [3, 120, "notifications"],
};

function record() {
  const id = Math.floor(Math.random() * 1e6);
  return `customer-${id}\t${JSON.stringify({ id, at: new Date(), note: "x".repeat(200) })}\n`;
}

const addresses = await Promise.all(times(3, freeAddress));
const peers = addresses.map((address, at) => `${at + 1}@${address}`).join(",");
const flags = `--shards 1 --cluster-id shop --peers ${peers}`;
const [node] = await Promise.all(
  addresses.map((address, at) => serve(`${flags} --node-id ${at + 1} --listen ${address}`)),
);
const timers = Object.entries(TOPICS).map(([topic, [partitions, rate, group]], at) => {
  node.run(`topic create ${topic} --partitions ${partitions}`);
  node.start(`consume ${topic} --group ${group}`);
  const { stdin } = node.start(`produce ${topic} -K \t`);
  const wave = () => 0.5 + Math.random() + 0.3 * Math.sin(Date.now() / (4000 + rate) + rate);
  // The producers must not send in step.
  const period = 130 + 37 * at;
  return setInterval(
    () => stdin.write(times((rate * wave() * period) / 1000, record).join("")),
    period,
  );
});

// The browser and the nodes may have to share few CPUs.
setPriority(15);
const browser = await launch();
const page = await browser.newPage({
  viewport: { width: 1200, height: 600 },
  deviceScaleFactor: 1.5,
});
await page.goto(node.url);
await sleep(70_000);
await page.locator(".total path:not(.grid)[d^='M0 ']").first().waitFor({ timeout: 120_000 });
process.stdout.write(await page.screenshot({ fullPage: true }));
await browser.close();
timers.forEach(clearInterval);
stopAll();

// Follows the jobs of a queue, sends dead letters back, and finds a consumer that is stuck.

import assert from "node:assert/strict";
import { test } from "node:test";
import { lookAt } from "./look.js";
import { oneNode, until, visit } from "./visit.js";

const HOSTILE = "<img/src=x/onerror=alert(1)>";
const PHONE = { width: 360, height: 740 };

const rows = (page, title) => page.getByRole("region", { name: title }).locator("tbody tr");
const jobsOf = (node, group) => JSON.parse(node.run(`group jobs ${group} --json`));

test("a failing job says what happens next, and leads to its record", async () => {
  const node = await oneNode();
  node.run("group alter workers --config hutong.backoff.ms=1h");
  node.run("produce jobs", HOSTILE);
  const worker = node.start("consume jobs --queue workers --exec false");
  await until(() => jobsOf(node, "workers").jobs[0].state === "waiting");
  worker.kill("SIGKILL");
  const { page, see, click } = await visit(`${node.url}#/group?group=workers`);
  await see(
    /Offset 0 has failed 1 of 5 times, is tried again in \d+ min, and then goes to dlq.work/,
  );
  await rows(page, "Settings").filter({ hasText: "hutong.backoff.ms" }).getByText("1h").waitFor();

  node.run("group alter workers --config hutong.paused=true");
  node.run("group alter workers --config errors.deadletterqueue.topic.name=dlq.absent");
  node.run("produce jobs", "new\n".repeat(60));
  await see("The queue is paused");
  await see("The queue can't write its dead letters: create topic dlq.absent");
  await see("There are more jobs");
  await page.setViewportSize(PHONE);
  await rows(page, "Queues").getByRole("link", { name: "0", exact: true }).click();
  await page.getByRole("link", { name: "Later jobs" }).click();
  await see("Offset 60 is delivered when the pause ends");
  await lookAt(page, "jobs");

  await page.getByRole("link", { name: "All partitions" }).click();
  await page.getByRole("link", { name: HOSTILE }).click();
  await see(HOSTILE, "dialog");
  await click("Close");
});

test("dead letters are counted, and each goes back once", async () => {
  const node = await oneNode();
  const reject = () => node.run("consume jobs --queue workers --until-end --exec exit\t65");
  const sent = () => String(node.run("consume jobs --from 3 --until-end"));
  node.run("produce jobs", "a\nb\nc\n");
  reject();
  const { page, see, click } = await visit(`${node.url}#/groups`);
  await page.setViewportSize(PHONE);
  await see("3 dead letters");
  await rows(page, "Consumer groups").getByText("queue", { exact: true }).waitFor();
  await page.getByRole("link", { name: "workers", exact: true }).click();
  await see("Offset 1 of partition 0 of jobs was rejected");
  await page.getByRole("link", { name: "dlq.workers" }).waitFor();

  const confirm = (name) => page.locator("dialog").getByRole("button", { name, exact: true });
  await rows(page, "Dead letters").nth(1).getByRole("button").click();
  await confirm("Send again").dblclick();
  await see("1 dead letter sent back", "dialog");
  await click("Close");
  await see("2 letters not sent back");
  assert.equal(sent(), "b\n");
  await lookAt(page, "letters");

  // The job dies again while the dialog is open, and the first answer is lost.
  await click("Send all again");
  await see("This sends 2 dead letters back", "dialog");
  reject();
  const lose = (route) => route.fetch().then(() => route.abort());
  await page.route("**/resend-letters", lose, { times: 1 });
  await confirm("Send all again").click();
  await see("answer", "dialog [role=alert]");
  await confirm("Send all again").click();
  await see("Nothing was left to send", "dialog");
  assert.equal(sent(), "b\na\nc\n");
  await click("Close");
  await see("1 letter not sent back");
});

test("a consumer that is stuck at the first record has lag", async () => {
  const node = await oneNode();
  node.run("topic create clicks -p 2");
  for (const partition of [0, 1]) node.run(`produce clicks -p ${partition}`, "a\nb\nc\n");
  node.run("group reset-offsets stuck --topic clicks:0 --to-latest --execute");
  node.kcat("-X enable.auto.offset.store=false -X auto.offset.reset=earliest -G stuck clicks");
  const { page, see } = await visit(node.url);
  await page.setViewportSize(PHONE);
  await rows(page, "Consumer groups").getByText("up to 3").waitFor();
  await rows(page, "Consumer groups").getByRole("link", { name: "stuck" }).click();
  await rows(page, "Partitions").getByText("up to 3").waitFor();
  await see("the consumer is stuck at the first one, or has begun at the end");
  await lookAt(page, "stuck");
});

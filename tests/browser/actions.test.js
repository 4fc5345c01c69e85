// Tests that each action of the page does exactly what was confirmed, and does it once.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { visit } from "./phone.js";
import { launch, serve, stopAll } from "./rig.js";

const mishaps = [];
let node, browser, page, button, click, closed, fill, look, see;
/** The names of the changes that the page has sent. */
let sent;

before(async () => {
  const flags = "--listen 127.0.0.1:0 --shards 1 --page-changes --segment-bytes 32MiB";
  [node, browser] = await Promise.all([serve(flags), launch()]);
});

beforeEach(async () => {
  ({ page, button, click, closed, fill, look, see } = await visit(browser, mishaps));
  sent = [];
  page.on("request", (it) => it.method() === "POST" && sent.push(it.url().split("/").at(-1)));
});

afterEach(async () => {
  await page.close();
  assert.deepEqual(mishaps.splice(0), []);
});

after(async () => {
  stopAll();
  await browser?.close();
});

const open = (path) => page.goto(`${node.url}#/${path}`);
const json = (line) => JSON.parse(node.run(`${line} --json`));
const values = (topic, format = "%v;") => String(node.run(`consume ${topic} -e -f ${format}`));
const committed = (group) =>
  json(`group describe ${group}`)[0].partitions.map((it) => it.committed);
const choose = (name, value) => page.locator(`dialog [name=${name}]`).selectOption(value);

async function until(isSo) {
  for (const end = Date.now() + 120_000; !(await isSo()); await sleep(100))
    assert.ok(Date.now() < end, `waited in vain for ${isSo}`);
}

/** Presses a button whose change is made, but whose answer the network loses. */
async function loseAnswer(name) {
  const lose = async (route) => {
    await route.fetch({ timeout: 0 });
    await route.abort();
  };
  await page.route("**/api/change/*", lose, { times: 1 });
  await click(name);
  await see(/doesn't answer\. The change may have been made/);
}

/** Makes a group that has read the 10 records in each of two partitions of its topic. */
function readAll(name) {
  node.run(`topic create ${name} -p 2`);
  for (const partition of [0, 1]) node.run(`produce ${name} -p ${partition}`, "a\n".repeat(10));
  node.run(`group reset-offsets ${name} --topic ${name} --to-latest --execute`);
}

test("a record is sent once, whatever is pressed twice or lost, and the list shows it", async () => {
  node.run("topic create once -p 3");
  await open("topic?topic=once");
  await see("No records.", "main");
  await button("Send record").press("Enter");
  await page.keyboard.press("Enter");
  await see("The record is empty");
  await fill({ Value: "clicked" });
  await button("Send record").dblclick();
  await see("The record is at offset 0");
  await look("sent");
  await fill({ Value: "entered", Key: "k" });
  await page.keyboard.press("Enter");
  await page.keyboard.press("Enter");
  await button("Send it once more").waitFor();
  await page.keyboard.press("Enter");

  await fill({ Key: "", Value: "lost" });
  await loseAnswer("Send record");
  await click("Send record");
  await see("The record is at offset");
  const all = () => values("once").split(";").sort();
  assert.deepEqual(all(), ["", "clicked", "entered", "lost"]);
  const answered = page.waitForResponse(/send-record/);
  await click("Send it once more");
  await answered;
  assert.deepEqual(all(), ["", "clicked", "entered", "lost", "lost"]);
  await click("Close");
  await see("clicked", "td.value");
});

test("a record may be as large as its topic allows", async () => {
  node.run("topic create large -p 1 -c max.message.bytes=100000");
  await open("topic?topic=large");
  await click("Send record");
  // Each byte of this text is three in the request.
  await fill({ Value: "中".repeat(40_000) });
  await click("Send record");
  await see("max.message.bytes");
  assert.doesNotMatch(await page.locator("dialog .alert").textContent(), /[A-Z]_[A-Z]/);
  await fill({ Value: "中".repeat(33_000) });
  await click("Send record");
  await see("The record is at offset 0");
  assert.equal(values("large", "%v"), "中".repeat(33_000));
});

test("a reset sets the offsets of its preview, also in one partition", async () => {
  readAll("shown");
  await open("group?group=shown");
  await click("Reset offsets");
  await fill({ Partition: "1" });
  await choose("to", "shift");
  await fill({ Number: "-3" });
  await click("Preview");
  await see("All must stay stopped");
  await loseAnswer("Reset offsets");
  assert.deepEqual(committed("shown"), [10, 7]);
  node.run("consume shown --group shown --count 1");
  await click("Reset offsets");
  await closed();
  assert.deepEqual(committed("shown"), [10, 8]);

  await click("Reset offsets");
  await choose("to", "latest");
  await click("Preview");
  await see("New offsets");
  node.run("produce shown -p 1", "later\n");
  await click("Reset offsets");
  await closed();
  assert.deepEqual(committed("shown"), [10, 10]);

  await click("Reset offsets");
  await click("Preview");
  await see("New offsets");
  node.run("topic trim shown --before end --execute");
  await click("Reset offsets");
  await see("no longer has the offset 0, so nothing is changed");
  await button("Preview").waitFor();
  assert.deepEqual(committed("shown"), [10, 10]);

  await click("Preview");
  await see("New offsets");
  node.run("topic delete shown");
  readAll("shown");
  await click("Reset offsets");
  await see("A topic was deleted meanwhile");
});

test("neither Enter nor a double click confirms a preview, which names running consumers", async () => {
  readAll("busy");
  const member = node.kcat("-G busy busy");
  await until(() => json("group describe busy")[0].members.length === 1);
  await open("group?group=busy");
  await click("Reset offsets");
  for (const ask of [
    () => page.keyboard.press("Enter"),
    () => button("Preview").press("Enter"),
    () => button("Preview").dblclick(),
  ]) {
    await fill({ Topic: "other" });
    await fill({ Topic: "busy" });
    await ask();
    await see("The group has 1 running consumer. Stop all of them first.");
    await button("Reset offsets").click({ trial: true });
    await page.keyboard.press("Enter");
  }
  await look("running");
  assert.deepEqual(sent, []);
  await click("Reset offsets");
  await see("Can't set the offsets of group busy: it has members: stop them");
  assert.deepEqual(committed("busy"), [10, 10]);
  member.kill("SIGKILL");
});

test("Abort hits the transaction that was shown, and not its producer's next one", async () => {
  node.run("topic create paid -p 1");
  const isOpenAt = (offset) =>
    json("transaction describe --topic paid")[0]?.start_offset === offset;

  async function begin(value, offset) {
    const writer = node.kcat(
      "-P -t paid -X transactional.id=till -X transaction.timeout.ms=900000",
    );
    // kcat reads whole blocks, and skips empty lines.
    writer.stdin.write(`${value}${"\n".repeat(10_000)}`);
    await until(() => isOpenAt(offset));
    return writer;
  }

  const shown = await begin("shown", 0);
  await open("transactions");
  await click("Abort");
  await Promise.all([once(shown, "close"), shown.stdin.end()]);
  await begin("next", 2);
  await click("Abort transaction");
  await see("This transaction has ended meanwhile");
  await look("abort");
  assert.ok(isOpenAt(2));

  await click("Close");
  const began = json("transaction describe till")[0].began_at_ms;
  await page.locator(`[data-id="${began} till"]`).getByRole("button").click();
  await click("Abort transaction");
  await closed();
  await until(() => isOpenAt(undefined));
  assert.equal(values("paid"), "shown;");
});

test("an empty form or a misspelled setting is no success, and a loss needs its own click", async () => {
  node.run("produce set", "kept\n");
  await open("topic?topic=set");
  await click("Alter");
  await fill({ "to confirm": "set" });
  await click("Alter topic");
  await see("Nothing would change");
  await fill({ Settings: "retension.ms=" });
  await click("Alter topic");
  await see("The topic has no setting retension.ms; did you mean retention.ms?");
  await fill({ Settings: "flush.ms=5" });
  await click("Alter topic");
  await see("Hutong accepts flush.ms for Kafka's tools, with no effect.");

  await fill({ Settings: "retention.ms=1" });
  await button("Alter topic").press("Enter");
  await button("Alter topic, and delete the records").click({ trial: true });
  await page.keyboard.press("Enter");
  await page.getByLabel("to confirm").press("Enter");
  await click("Close");
  assert.equal(sent.length, 4);
  assert.equal(values("set"), "kept;");

  await open("topics");
  await click("Create topic");
  await fill({ Name: "set", Settings: "retension.ms=" });
  await click("Create topic");
  await see("The setting retension.ms has no value");
  await fill({ Settings: "" });
  await click("Create topic");
  await see(/^Topic 'set' already exists/);
});

test("a deletion that is repeated spares a new topic of the same name", async () => {
  node.run("produce reborn", "old\n");
  await open("topic?topic=reborn");
  await click("Delete");
  await fill({ "to confirm": "reborn" });
  await loseAnswer("Delete topic");
  node.run("produce reborn", "new\n");
  await click("Delete topic");
  await see("The topic was deleted, and a new one has its name");
  assert.equal(values("reborn"), "new;");
});

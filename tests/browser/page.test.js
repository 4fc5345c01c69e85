// Uses the page in a real browser, against a real node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { after, afterEach, before, test } from "node:test";
import { lookAt } from "./look.js";
import { jsonLines, launch, local, scratch, serve, stopAll, times } from "./rig.js";

const HOSTILE = "<img/src=x/onerror=alert(1)>&a=#?";
const BEGAN = Math.floor(Date.now() / 3_600_000 - 1) * 3_600_000;
const mishaps = [];
let node, browser, page;
const schema = { type: "record", name: "Order", fields: [{ name: "note", type: "string" }] };
const registry = createServer((request, response) => {
  response.statusCode = request.url === "/schemas/ids/1" ? 200 : 404;
  response.end(JSON.stringify({ schema: JSON.stringify(schema) }));
}).unref();

function fill() {
  const order = (number) => ({
    partition: number % 7 === 0 ? 0 : 1 + (number % 2),
    timestamp: BEGAN + 1000 * number,
    key: `order-${number}.`,
    value: `{"id":${number},"card":12345678901234567890,"note":"a, {b}"}`,
  });
  node.run("topic create orders --partitions 3");
  node.run("produce orders --json --keep-partitions -z zstd", jsonLines(times(240, order)));
  node.run("topic create odd --partitions 1 --config max.message.bytes=16000000");
  node.run(`produce odd -k ${HOSTILE} -H ${HOSTILE}=${HOSTILE}`, `${HOSTILE}\u202e`);
  node.run("produce odd -K :", Buffer.from([0x01, 0xff, 0xfe, 0x3a, 0x41]));
  node.run("produce odd --whole", "x".repeat(10_000_000));
  node.run("produce odd -K : --delimiter ;", Buffer.from("\0\0\x01\0:int;"));
  node.run(`topic create ${"w".repeat(249)}`);
  node.run(`consume orders --group ${HOSTILE} --count 200`);
}

before(async () => {
  await new Promise((ready) => registry.listen(0, "127.0.0.1", ready));
  const schemas = `--page-schema-registry http://127.0.0.1:${registry.address().port}`;
  [node, browser] = await Promise.all([
    serve(`--listen 127.0.0.1:0 --shards 2 --page-changes ${schemas}`),
    launch(),
  ]);
  fill();
  page = await browser.newPage({ timezoneId: "UTC", ignoreHTTPSErrors: true });
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  page.setDefaultTimeout(240_000);
  page.on("pageerror", (error) => mishaps.push(error.stack));
  page.on(
    "console",
    (line) => /Content Security|Trusted/.test(line.text()) && mishaps.push(line.text()),
  );
  page.on("request", (it) => new URL(it.url()).hostname === "127.0.0.1" || mishaps.push(it.url()));
});

afterEach(() => assert.deepEqual(mishaps.splice(0), []));

after(async () => {
  stopAll();
  await browser?.close();
});

const see = (text, within = "main") => page.locator(within).getByText(text).first().waitFor();
const click = (role, name) => page.getByRole(role, { name, exact: true }).last().click();
const open = (path) => page.goto(`${node.url}#/${path}`);
const look = (view) => lookAt(page, view);

/** Fills in the search, and returns the numbers of all orders that it finds. */
async function search(fields) {
  for (const [name, value] of Object.entries(fields)) {
    const field = page.locator(`[name=${name}]`);
    await (["from", "keyAs", "show"].includes(name)
      ? field.selectOption(value)
      : field.fill(value));
  }
  await click("button", "Search");
  const status = page.locator(".bar:not(:has([aria-disabled])) > [role=status]");
  while (/so far/.test(await status.textContent())) await page.getByText("More").click();
  return (await page.locator("td.key").allTextContents()).map((key) => parseInt(key.slice(6), 10));
}

/** Acts again if nothing comes, since a large record's read may time out on a busy machine. */
async function downloaded(act, tries = 4) {
  const coming = page.waitForEvent("download", { timeout: 60_000 }).catch(() => null);
  await act();
  const download = await coming;
  if (download) return readFileSync(await download.path());
  const shown = await page.getByRole("alert").allTextContents();
  assert.ok(tries > 1, `nothing is downloaded: ${shown}`);
  return downloaded(act, tries - 1);
}

/** Fills in the open dialog, and sends it. */
async function submit(fields) {
  for (const [label, value] of Object.entries(fields))
    await page.locator("dialog").getByLabel(label).first().fill(value);
  await page.locator("dialog form > button").click();
}

test("the list of topics marks a mirror", async () => {
  node.run("topic create copy --config hutong.mirror.source=elsewhere");
  await open("topics");
  await see("mirror", "tr:has-text('copy')");
  assert.equal(await page.locator("main").getByText("mirror").count(), 1);
  node.run("topic delete copy --purge");
  await page.goto("about:blank");
});

test("the overview moves while records are produced", async (t) => {
  const producer = node.start("produce clicks");
  const timer = setInterval(() => producer.stdin.write("click\n"), 50);
  t.after(() => {
    clearInterval(timer);
    producer.stdin.end();
  });
  await open("");
  await see(/^[1-9]\d*$/, ".tile:first-child");
  await see(/\d (µs|ms|s)$/, ".total dl");
  // The newest column is number 59, so this one has moved.
  await page.locator(".total path[d*='M57 ']").first().waitFor();
  await look("overview");
  await click("link", "Nodes");
  await see(/iB of .*iB/);
  await page.getByRole("row", { name: /journals .*B\/s/ }).waitFor();
  await look("nodes");
});

test("records are found by offset, time and key, each once and in order", async () => {
  await open("topics");
  await click("link", "orders");
  const all = times(240, (number) => number);
  assert.deepEqual(await search({}), all.toReversed());
  const asksForAll = page.waitForRequest(/api\/records\?.*show=all/);
  assert.deepEqual(await search({ from: "oldest", show: "all" }), all);
  await asksForAll;
  const time = new Date(BEGAN + 231_000).toISOString().slice(0, 19);
  assert.deepEqual(await search({ from: "time", time }), all.slice(231));
  await look("records");
  assert.deepEqual(await search({ from: "offset", offset: "33", partition: "0" }), [231, 238]);
  const until = new Date(BEGAN + 13_000).toISOString().slice(0, 19);
  assert.deepEqual(
    await search({ from: "oldest", partition: "", value: '"id":1', until }),
    [1, 10, 11, 12],
  );
  const saved = await downloaded(() => click("button", "Download"));
  node.run("produce copy --json", saved);
  assert.equal(String(node.run("consume copy -e -f %k")), "order-1.order-10.order-11.order-12.");
  assert.deepEqual(await search({ from: "newest", value: "", until: "", key: "-1." }), [1]);
  await page.reload();
  await click("button", "Open offset 0");
  await see("card", "dialog");
  const pretty = '{\n  "id": 1,\n  "card": 12345678901234567890,\n  "note": "a, {b}"\n}';
  assert.equal(await page.locator("pre.json").textContent(), pretty);
  await look("record");
  await click("button", "Hex");
  await see("7b 22 69 64 22", "dialog");
  await click("button", "Text");
  await click("button", "Copy");
  await see("Copied.", "dialog");
  assert.match(await page.evaluate("navigator.clipboard.readText()"), /^{"id":1,"card":1234567890/);
});

test("timestamps out of order are found by time, and saved in the order of their offsets", async () => {
  const seconds = [1, 13, 2, 25, 12, ...times(1500, () => 30), 11, 3];
  const record = (second) => ({
    timestamp: BEGAN + 1000 * second,
    key: `order-${second}.`,
    value: "",
  });
  node.run("produce late --json", jsonLines(seconds.map(record)));
  await open("topic?topic=late");
  await see("late", "h1");
  const [time, until] = [10, 20].map((it) =>
    new Date(BEGAN + 1000 * it).toISOString().slice(0, 19),
  );
  assert.deepEqual(await search({ from: "time", time, until }), [13, 12, 11]);
  assert.deepEqual(await search({ from: "newest" }), [12, 2, 13, 1, 3, 11]);
  const saved = String(await downloaded(() => click("button", "Download")));
  assert.deepEqual(
    saved
      .trim()
      .split("\n")
      .map((it) => JSON.parse(it).offset),
    [0, 1, 2, 4, 1505, 1506],
  );
});

test("hostile text stays text, and large or binary records are bounded", async () => {
  await open("topic?topic=odd");
  await click("button", "Open offset 0");
  await see(`${HOSTILE}\\u202e`, "dialog");
  await see(HOSTILE, "dialog table");
  assert.equal(await page.locator("main img").count(), 0);
  await page.keyboard.press("Escape");
  await look("odd");
  await click("button", "Open offset 2");
  await see("This is the first 64.0 KiB");
  assert.equal((await downloaded(() => click("button", "Download"))).length, 10_000_000);
  await click("button", "Close");
  assert.equal((await search({ header: `=${HOSTILE}` })).length, 1);
  assert.equal((await search({ header: "", keyAs: "number", key: "256" })).length, 1);
  await see("256", "td.key");
  assert.equal((await search({ keyAs: "hex", key: "FF fe" })).length, 1);
  await see("01 ff fe");
  await click("link", "Settings");
  await see("16000000");
  await look("settings");

  await open("topic?topic=orders&tab=Consumers");
  await click("link", HOSTILE);
  await see("Lag in records");
  await look("group");
  await open(`topic?topic=${encodeURIComponent(HOSTILE)}`);
  await see("There is no such topic.");
  assert.equal(await page.locator("h1").textContent(), HOSTILE);
});

test("records in Avro are shown, found and copied as JSON", async () => {
  const avro = (id, note) => `\0\0\0\0${String.fromCharCode(id, 2 * note.length)}${note};`;
  node.run("topic create avro --partitions 1");
  node.run("produce avro --delimiter ;", avro(1, HOSTILE) + avro(1, "other") + avro(2, "lost"));
  await open("topic?topic=avro");
  await click("button", "Open offset 2");
  await see(/isn't decoded by schema 2: .* 404/, "dialog");
  await click("button", "Close");
  assert.equal((await search({ value: '"note":"<img' })).length, 1);
  assert.equal(await page.locator("td.value").textContent(), `Avro {"note":"${HOSTILE}"}`);
  await see("1 record. Some records couldn't be decoded");
  await click("button", "Open offset 0");
  await see(`"note": "${HOSTILE}"`, "dialog");
  await look("avro");
  await click("button", "Copy");
  await see("Copied.", "dialog");
  assert.equal(JSON.parse(await page.evaluate("navigator.clipboard.readText()")).note, HOSTILE);
  await click("button", "Close");
});

test("a share group shows what its records wait for", async () => {
  node.run("topic create jobs --partitions 1 --config hutong.delay.max.ms=7200000");
  node.run("produce jobs --delay 1h", "later\n".repeat(17));
  node.run("produce jobs", "now\n".repeat(24));
  node.run("consume jobs --queue workers --from beginning --count 1");
  await open("group?group=workers");
  await see("Oldest record");
  const cells = await page.getByRole("region", { name: "Queues" }).locator("td").allTextContents();
  assert.deepEqual(cells.slice(-7, -2), ["23", "0", "17", "0", "0"]);
  await look("queue");
  node.run("topic trim jobs --before end --execute");
  await see("40 records were deleted before the group had finished them");
});

test("a topic is made, written, watched, altered and deleted", async () => {
  await open("topics");
  await click("button", "Create topic");
  await submit({ Name: "new", Settings: "retension.ms=1d" });
  await see("did you mean retention.ms?", "dialog");
  await look("create");
  await submit({ Settings: "retention.ms=1d" });
  await see("No records.");
  await page.locator("[name=from]").selectOption("live");
  await click("button", "Search");
  await see("0 new records");
  await click("button", "Send record");
  await submit({ Key: HOSTILE, Value: "two\nlines" });
  await see("at offset 0 of partition 0", "dialog");
  await click("button", "Close");
  await see(HOSTILE, "td.key");
  await look("live");
  assert.equal(String(node.run("consume new -g readers -e -f %v")), "two\nlines");

  await click("button", "Alter");
  await submit({ Settings: "retention.ms=2h", "to confirm": "new" });
  await see("7200000 2h");
  await click("button", "Alter");
  await submit({ Settings: "retention.ms=1", "to confirm": "new" });
  await see("The change deletes 1 record of topic new at once.", "dialog");
  await see("Alter topic, and delete the records", "dialog");
  await look("loss");
  // Another setting needs another confirmation.
  await submit({ Settings: "retention.ms=2" });
  await see("The change deletes 1 record of topic new at once.", "dialog");
  await click("button", "Close");
  assert.match(String(node.run("topic describe new")), /retention.ms +7200000 /);
  await open("group?group=readers");
  await click("button", "Reset offsets");
  await submit({});
  await see("New offsets", "dialog");
  await look("reset");
  assert.equal(JSON.parse(node.run("group describe readers --json"))[0].partitions[0].lag, 0);
  await submit({});
  await see(/^1$/, ".tile:first-child");

  await open("topic?topic=new");
  await click("button", "Delete");
  await submit({ "to confirm": "old" });
  await see("Type the name to confirm.", "dialog");
  await submit({ "to confirm": "new" });
  await page.waitForURL(/topics$/);
  assert.doesNotMatch(String(node.run("topic list")), /^new /m);
});

test("a deleted topic comes back by its button, also if its name is taken", async () => {
  for (const name of ["gone", "taken"]) {
    node.run(`produce ${name}`, "old\n");
    node.run(`topic delete ${name}`);
  }
  node.run("produce taken", "new\nnewer\n");
  await open("topics");
  await page.getByRole("button", { name: "Undelete gone" }).waitFor();
  await look("trash");
  await click("button", "Undelete gone");
  await submit({});
  await page.getByRole("heading", { name: "gone" }).waitFor();

  await open("topics");
  await click("button", "Undelete taken");
  await submit({});
  await see("A new topic has the name taken, with 2 records", "dialog");
  await click("button", "Undelete, and replace the new topic");
  await page.waitForURL(/topic=taken$/);
  const records = (name) => String(node.run(`consume ${name} --until-end`));
  assert.deepEqual(["gone", "taken", "taken.replaced"].map(records), [
    "old\n",
    "old\n",
    "new\nnewer\n",
  ]);
  node.run("topic delete gone taken taken.replaced --purge");
});

test("a topic that a consumer reads is only replaced if the visitor insists", async () => {
  node.run("produce busy", "old\n");
  node.run("topic delete busy");
  node.run("produce busy", "new\n");
  const consumer = node.start("consume busy --group tills");
  while (!String(node.run("group list")).match(/^tills +Stable/m)) await page.waitForTimeout(100);
  await open("topics");
  await click("button", "Undelete busy");
  await submit({});
  await click("button", "Undelete, and replace the new topic");
  await see("The new topic busy is being read by the consumer group tills", "dialog");
  await click("button", "Replace it although consumers may skip records");
  await page.waitForURL(/topic=busy$/);
  assert.equal(String(node.run("consume busy --until-end")), "old\n");
  consumer.kill();
  await once(consumer, "exit");
  node.run("group delete tills");
  node.run("topic delete busy busy.replaced --purge");
});

test("a topic with 10,000 partitions can be paged, sorted, filtered and read", async () => {
  node.run("topic create wide --partitions 10000");
  const record = (number) => ({ partition: 9900 + number, key: `order-${number}.`, value: "" });
  node.run("produce wide --json --keep-partitions", jsonLines(times(100, record)));
  await open("topic?topic=wide");
  assert.deepEqual(
    (await search({})).sort((a, b) => a - b),
    times(100, Number),
  );
  await click("link", "Partitions");
  await click("button", "Next");
  await see("51–100 of 10,000");
  await click("button", "Next offset");
  await see("9900", "tbody tr:first-child");
  await page.getByRole("searchbox").fill("9999");
  assert.equal(await page.locator("tbody tr").count(), 1);
  await look("partitions");
  node.kill();
  await see(/serves this page,? doesn't answer/);
  await see("The state of the cluster is unknown", "#trouble");
});

test("a listener with SASL asks for a login, also with TLS", async () => {
  writeFileSync(`${scratch}/password`, "pä ss&+");
  local("cert create-ca ca");
  local("cert create-node ca --host 127.0.0.1");
  const user = "--bootstrap-user ann --bootstrap-password-file password";
  const tls = "--page-certificate ca/node.crt --page-key ca/node.key";
  node = await serve(`--shards 1 --listeners SASL_PLAINTEXT://127.0.0.1:0 ${user} ${tls}`);
  assert.match(node.url, /^https:/);
  await open("topics");
  await page.getByLabel("User").fill("ann");
  await page.getByLabel("Password").fill("wrong");
  await click("button", "Log in");
  await see("name and password");
  await look("login");
  await page.getByLabel("Password").fill("pä ss&+");
  await page.keyboard.press("Enter");
  await see("No topics to show");
  await click("link", "Access");
  await see("SCRAM-SHA-512");
  await look("users");
  await click("link", "ACLs");
  await see("There are no ACLs");
  await page.reload();
  await click("button", "Log out");
  await see("Log in", "form");
});

// Schemas in the page: from a topic to its subject, between versions, and into a sent record.

import assert from "node:assert/strict";
import { test } from "node:test";
import { lookAt } from "./look.js";
import { freeAddress, serve } from "./rig.js";
import { until, visit } from "./visit.js";

const HOSTILE = "<img/src=x/onerror=alert(1)>&a=#?";

const avro = (name, ...fields) => JSON.stringify({ type: "record", name, fields });

async function withSchemas() {
  const address = await freeAddress();
  const node = await serve(
    `--page-changes --segment-bytes 32MiB --shards 1 --listen 127.0.0.1:0 --registry ${address}`,
  );

  const register = (subject, document) =>
    until(async () => {
      const url = `http://${address}/subjects/${encodeURIComponent(subject)}/versions`;
      const headers = { "Content-Type": "application/json" };
      return (await fetch(url, { method: "POST", headers, body: JSON.stringify(document) })).ok;
    });

  return [node, register];
}

test("a topic leads to its subject, whose versions can be compared", async () => {
  const [node, register] = await withSchemas();
  const [id, note] = [
    { name: "id", type: "long" },
    { name: "note", type: "string", doc: HOSTILE },
  ];
  const price = { name: "price", type: ["null", "Money"], default: null };
  const references = [{ name: "Money", subject: HOSTILE, version: 1 }];
  await register(HOSTILE, { schema: avro("Money", { name: "cents", type: "long" }) });
  await register("orders-value", { schema: avro("Order", id, note) });
  await register("orders-value", { schema: avro("Order", id, price), references });
  node.run("topic create orders -p 1");

  const { page, see, click } = await visit(`${node.url}#/topic?topic=orders`);
  const follow = (name) => page.getByRole("link", { name, exact: true }).click();
  await follow("orders-value");
  await see("BACKWARD");
  await see('"price"', "pre");
  await lookAt(page, "subject");
  await follow("Since version 1");
  await see(HOSTILE, "del");
  await see('"price"', "ins");
  await see("Version 2 can read what version 1 wrote.");
  await see("Version 1 can't read what version 2 wrote.");
  await lookAt(page, "schema-changes");

  await page.getByLabel(/^From/).selectOption("2");
  await page.getByLabel(/^To/).selectOption("1");
  await click("Compare");
  await see(HOSTILE, "ins");
  await page.reload();
  await see("Changes from version 2 to 1");
  await follow("Version 2");
  await follow(`${HOSTILE}, version 1`);
  await see('"cents"', "pre");
  assert.equal(await page.locator("h1").textContent(), HOSTILE);

  await follow("Schemas");
  await see(HOSTILE, "td");
  await lookAt(page, "subjects");
  await page.goto(`${node.url}#/subject?subject=absent`);
  await see(/40401/, "[role=alert]");
});

test("Send record encodes JSON, names a bad field, and only sends plain text on demand", async () => {
  const [node, register] = await withSchemas();
  const schema = 'syntax = "proto3"; message Order { int32 amount = 1; string note = 2; }';
  await register("orders-value", { schemaType: "PROTOBUF", schema });
  node.run("topic create orders -p 1");
  const { page, see, click } = await visit(`${node.url}#/topic?topic=orders`);

  async function send(value) {
    await page.locator("dialog [name=value]").fill(value);
    await click("Send record");
  }

  await click("Send record");
  await page.getByText("Show the schema").click();
  await see("int32 amount", "dialog");
  await send('{"amount": "many"}');
  await see(/doesn't fit version 1 of subject orders-value: .*amount/, "dialog");
  await lookAt(page, "send-encoded");
  await send(JSON.stringify({ amount: 3, note: HOSTILE }));
  await see("at offset 0", "dialog");
  await page.getByLabel("Encoding of the value").selectOption("none");
  await see("Consumers that expect Protobuf will fail", "dialog");
  await send("plain");
  await see("at offset 1", "dialog");
  await click("Close");

  const values = ["plain", `Protobuf ${JSON.stringify({ amount: 3, note: HOSTILE })}`];
  await until(async () => String(await page.locator("td.value").allTextContents()) === `${values}`);
  await lookAt(page, "topic-with-schema");
  await click("Open offset 0");
  await page.getByRole("link", { name: /^schema \d+$/ }).click();
  await see("message Order", "pre");
  await see("orders-value, version 1");
  await lookAt(page, "schema");
  await page.goBack();
  await see('"amount": 3', "dialog");
});

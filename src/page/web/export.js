// Takes whole records out of the page: to the clipboard, or into a file.

import { get } from "./api.js";
import { decode, isText, utf8 } from "./bytes.js";
import { h } from "./dom.js";

export const wholeRecord = (topic, { partition, offset }, signal) =>
  get("record", { topic, partition, offset, whole: true }, signal);

function pair(key, value) {
  const entry = ([name, field]) =>
    !field || isText(field) ? [name, field && utf8(field, true)] : [`${name}_base64`, field.base64];
  return Object.fromEntries(Object.entries({ key, value }).map(entry));
}

/** A record as a line that 'hutong produce --json' reads. */
export async function jsonLine(topic, place, signal) {
  const { offset, time, key, value, headers } = await wholeRecord(topic, place, signal);
  const head = { topic, partition: place.partition, offset, timestamp: time };
  const all = { ...head, ...pair(key, value), headers: headers.map((it) => pair(...it)) };
  return `${JSON.stringify(all)}\n`;
}

/** The oldest records first, and those of one partition in the order of their offsets. */
export function inWrittenOrder(records) {
  const stacks = new Map(records.map((it) => [it.partition, []]));
  for (const it of [...records].sort((a, b) => b.offset - a.offset))
    stacks.get(it.partition).push(it);
  return [...records].sort((a, b) => a.time - b.time).map((it) => stacks.get(it.partition).pop());
}

export function download(name, parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

export const downloadField = (name, field) => download(name, [decode(field)]);

export async function copy(text) {
  if (!navigator.clipboard) throw new Error("the browser only copies on localhost, or with TLS");
  await navigator.clipboard.writeText(text);
}

// Exports whole records from the web UI to the clipboard or into a file.

import { get } from "./api.js";
import { decode, isText, utf8 } from "./bytes.js";
import { h } from "./dom.js";
import { patiently } from "./patience.js";

/** `place` has a record's topic, partition and offset, and may have the id of its topic. */
export const askRecord = (place, signal) => patiently(() => get("record", place, signal), signal);
export const wholeRecord = (place, signal) => askRecord({ ...place, whole: true }, signal);

function pair(key, value) {
  const entry = ([name, field]) =>
    !field || isText(field) ? [name, field && utf8(field, true)] : [`${name}_base64`, field.base64];
  return Object.fromEntries(Object.entries({ key, value }).map(entry));
}

/** A record as a line that 'hutong produce --json' reads. */
export function asLine(topic, partition, { offset, time, key, value, headers }) {
  const head = { topic, partition, offset, timestamp: time };
  const all = { ...head, ...pair(key, value), headers: headers.map((header) => pair(...header)) };
  return `${JSON.stringify(all)}\n`;
}

/** Sorts records by time, but keeps those of each partition in the order of their offsets. */
export function inWrittenOrder(records) {
  const stacks = new Map(records.map((record) => [record.partition, []]));
  for (const record of [...records].sort((left, right) => right.offset - left.offset))
    stacks.get(record.partition).push(record);
  const byTime = [...records].sort((left, right) => left.time - right.time);
  return byTime.map((record) => stacks.get(record.partition).pop());
}

export function download(name, parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

export const downloadField = (name, field) => download(name, [decode(field)]);

/** A page without TLS has no `navigator.clipboard`, unless it is on localhost. */
function copyByCommand(text) {
  const fill = (event) => {
    event.preventDefault();
    event.clipboardData.setData("text/plain", text);
  };
  addEventListener("copy", fill);
  const isCopied = document.execCommand("copy");
  removeEventListener("copy", fill);
  if (!isCopied) throw new Error("the browser only copies on localhost, or with TLS");
}

export const copy = async (text) =>
  navigator.clipboard ? navigator.clipboard.writeText(text) : copyByCommand(text);

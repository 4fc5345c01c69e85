// Turns the query of a search's address into requests to the node.

import { get } from "./api.js";
import { hex } from "./bytes.js";

const inHex = (text = "") => hex(new TextEncoder().encode(text)).join("");

function keyOf({ key = "", keyAs = "text" }) {
  if (key === "") return {};
  if (keyAs === "number") return { number: key.trim() };
  const exact = keyAs.startsWith("exact") ? "true" : "";
  if (!["hex", "exactHex"].includes(keyAs)) return { key: inHex(key), exact };
  const digits = key.replace(/^0x|\s/g, "");
  if (!/^([0-9a-f]{2})*$/i.test(digits))
    throw new Error("write the key as pairs of hex digits, like 00 ff");
  return { key: digits, exact, binary: "true" };
}

/** The texts that a record must have, as the node takes them. */
export const wanted = (query) => ({
  ...keyOf(query),
  value: inHex(query.value),
  header: inHex(query.header),
});

/** A time without a zone is the browser's local time. */
const millis = (moment) => (moment ? new Date(moment).getTime() : "");

/** The part of a query that says which range of a topic is searched. */
const scope = ({ topic, topicId = "", show = "", from, time, until }) => ({
  topic,
  topicId,
  show,
  time: millis(from === "time" && time),
  until: millis(from !== "live" && until),
});

export const askRanges = (query, signal) =>
  get("ranges", { ...scope(query), partition: query.partition ?? "" }, signal);

export const askStep = (query, step, signal) =>
  get("records", { ...scope(query), ...step }, signal);

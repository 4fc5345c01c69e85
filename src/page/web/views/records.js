// The search for records. Its fields are part of the address, so a search can be passed on.

import { get, poll, sleep } from "../api.js";
import { hex } from "../bytes.js";
import { alertBox, button, field, h, href, say, select } from "../dom.js";
import { download, inWrittenOrder, jsonLine } from "../export.js";
import { count, plural, sentence, size, time } from "../format.js";
import { PAGE_RECORDS, Search } from "../search.js";
import { scroller } from "../table.js";
import { openRecord, preview, previewKey } from "./record.js";

/** A search pauses after this time, so that a forgotten one doesn't read a terabyte. */
const SEARCH_MS = 15_000;
/** How long each refresh of the live view may spend on reading new records. */
const TAIL_MS = 1000;
/** The most rows in the table of records. Beyond it, the earliest rows are removed. */
const ROWS_MAX = 1000;
const STARTS = { newest: "Newest", live: "Live", oldest: "Oldest", offset: "Offset", time: "Time" };
const SHOWN = { "": "Committed", all: "Also open and aborted" };
const KEY_FORMS = { text: "Text", number: "Number", hex: "Hex" };
const HEADINGS = { Offset: "", Partition: "", Time: "", Key: "", Value: "", Size: "number" };

function searchForm(query, search) {
  const input = (name, more) => h("input", { name, value: query[name], ...more });
  const from = select({ name: "from", change: adapt }, STARTS, query.from);
  const offset = input("offset", { type: "number", min: 0, required: true });
  const moment = input("time", { type: "datetime-local", step: 1, required: true });
  const until = input("until", { type: "datetime-local", step: 1 });
  const words = (name, placeholder) =>
    input(name, { type: "search", maxlength: 1024, autocapitalize: "none", placeholder });
  const form = h(
    "form",
    { class: "search", role: "search", submit },
    field("From", from),
    field("Offset", offset),
    field("Local time", moment),
    field("Before", until),
    field("Partition", input("partition", { type: "number", min: 0, placeholder: "all" })),
    field("Key has", words("key")),
    field("Key is", select({ name: "keyAs" }, KEY_FORMS, query.keyAs)),
    field("Value has", words("value")),
    field("A header has", words("header", "name=value")),
    field("Transactions", select({ name: "show" }, SHOWN, query.show)),
    h("button", { class: "primary" }, "Search"),
  );

  function adapt() {
    for (const input of [offset, moment])
      input.disabled = input.parentNode.hidden = from.value !== input.name;
    until.disabled = until.parentNode.hidden = from.value === "live";
  }

  function submit(event) {
    event.preventDefault();
    const filled = [...new FormData(form)].filter(([, value]) => value !== "");
    const next = { topic: query.topic, ...Object.fromEntries(filled) };
    history.replaceState(null, "", href("topic", next));
    search(next);
  }

  adapt();
  return form;
}

const inHex = (text = "") => hex(new TextEncoder().encode(text)).join("");

function keyOf({ key = "", keyAs }) {
  if (keyAs === "number") return { number: key.trim() };
  if (keyAs !== "hex") return { key: inHex(key) };
  const digits = key.replace(/^0x|\s/g, "");
  if (!/^([0-9a-f]{2})*$/i.test(digits))
    throw new Error("write the key as pairs of hex digits, like 00 ff");
  return { key: digits };
}

const wanted = (query) => ({
  ...keyOf(query),
  value: inHex(query.value),
  header: inHex(query.header),
});
const millis = (local) => (local ? new Date(local).getTime() : "");

/** The part of a query that says which range of a topic is searched. */
const scope = ({ topic, show = "", from, time, until }) => ({
  topic,
  show,
  time: millis(from === "time" && time),
  until: millis(from !== "live" && until),
});

const askRanges = (query, signal) =>
  get("ranges", { ...scope(query), partition: query.partition ?? "" }, signal);

async function begin(query, signal) {
  const { from = "newest" } = query;
  const { ranges, later, ...notes } = await askRanges(query, signal);
  if (from === "offset")
    for (const range of [...ranges, ...later]) range[1] = Math.max(range[1], query.offset);
  return Object.assign(new Search(ranges, from === "newest", wanted(query), later), notes);
}

/** Calls `take` with up to a page of a search's records, as long as there is time. */
async function findPage(search, query, signal, millis, take, tell) {
  const ask = (step) => get("records", { ...scope(query), ...step }, signal);
  const until = performance.now() + millis;
  for (let found = 0; found < PAGE_RECORDS && !search.isDone; ) {
    const record = search.next();
    if (record) {
      take(record);
      found++;
    } else if (performance.now() > until) {
      break;
    } else {
      tell?.();
      if (!(await search.step(ask))) await sleep(250);
    }
  }
}

function row(record, open) {
  return h(
    "tr",
    // The row has a button for keyboard users, whose click also reaches this handler.
    {
      click: ({ target }) =>
        (target.matches("button") || getSelection().isCollapsed) && open(record),
    },
    h("td", {}, h("button", { "aria-label": `Open offset ${record.offset}` }, record.offset)),
    h("td", { class: "partition" }, record.partition),
    h("td", { class: "muted" }, time(record.time)),
    h("td", { class: "data key" }, previewKey(record.key)),
    h("td", { class: "data value" }, preview(record.value)),
    h("td", { class: "number wide" }, size(record.value?.size)),
  );
}

const progress = ({ all, left }) => `${count(all - left)} of ${plural(all, "offset")} read`;

function summary(search, found) {
  const gap = search.problem
    ? "Some offsets couldn't be read."
    : search.hasUndecoded && "Some records couldn't be decoded, so only their bytes were searched.";
  const end = search.isDone ? gap || "That is all." : `${progress(search)} so far.`;
  const order = search.isOrdered || found < 2 ? "" : " They are in order within each partition.";
  const held = search.heldBack
    ? ` Open transactions hold back the newest records of ${plural(search.heldBack, "partition")}.`
    : "";
  return found === 0 && search.isDone && !gap
    ? `No records.${held}`
    : `${plural(found, "record")}. ${end}${order}${held}`;
}

/** The table of the records that were found, and a button that saves them. */
function listing(topic, signal, ...controls) {
  const [body, alert, places] = [h("tbody"), alertBox(), new WeakMap()];
  const status = h("span", { class: "muted", role: "status" }, "Searching…");

  function rowOf(record) {
    const element = row(record, () => openRecord(topic, record, signal));
    places.set(element, record);
    return element;
  }

  async function save() {
    const lines = [];
    const listed = Array.from(body.children, (row) => places.get(row));
    for (const place of inWrittenOrder(listed)) lines.push(await jsonLine(topic, place, signal));
    download(`${topic}.jsonl`, lines);
  }

  const saver = button("Download", () =>
    save().catch((error) => say(alert, sentence(error.message))),
  );
  const headings = Object.entries(HEADINGS).map(([text, style]) =>
    h("th", { scope: "col", class: style }, text),
  );
  const table = scroller(h("thead", {}, h("tr", {}, headings)), body);
  const bar = h("div", { class: "bar" }, status, ...controls, saver);
  return { body, alert, status, rowOf, elements: [alert, table, bar] };
}

function results(query, signal) {
  const [more, meter] = [button("More", load), h("progress", { "aria-label": "Offsets read" })];
  const { body, alert, status, rowOf, elements } = listing(query.topic, signal, meter, more);
  let [search, found] = [null, 0];

  function take(record) {
    body.append(rowOf(record));
    if (++found > ROWS_MAX) body.firstChild.remove();
  }

  function tell() {
    meter.value = 1 - search.left / search.all;
    say(status, `Searching… ${progress(search)}.`);
  }

  async function fill() {
    search ??= await begin(query, signal);
    await findPage(search, query, signal, SEARCH_MS, take, tell);
    return search.problem;
  }

  async function load() {
    if (more.ariaDisabled) return;
    // A button that is really disabled would lose the focus.
    [more.ariaDisabled, meter.hidden] = [true, false];
    say(alert, sentence(await fill().catch((error) => error.message)));
    say(status, search ? summary(search, found) : "");
    [more.ariaDisabled, meter.hidden] = [null, true];
    more.hidden = !search || search.isDone;
  }

  load();
  return elements;
}

/** Shows new records as they come, the newest first. It skips what it can't keep up with. */
function tail(query, signal) {
  const pause = button("Pause", () => {
    pause.ariaPressed = pause.ariaPressed !== "true";
  });
  const { body, status, rowOf, elements } = listing(query.topic, signal, pause);
  let [ends, found, hasSkipped] = [null, 0, false];

  async function step() {
    if (pause.ariaPressed === "true") return;
    const { ranges, problem } = await askRanges(query, signal);
    const isFirst = !ends;
    ends ??= new Map();
    const fresh = ranges.map(([number, from, to]) => [
      number,
      Math.max(from, ends.get(number) ?? 0),
      to,
    ]);
    const search = new Search(isFirst ? [] : fresh, true, wanted(query));
    const rows = [];
    await findPage(search, query, signal, TAIL_MS, (record) => rows.push(rowOf(record)));
    for (const [number, , to] of ranges) ends.set(number, to);
    body.prepend(...rows);
    while (body.children.length > ROWS_MAX) body.lastChild.remove();
    found += rows.length;
    hasSkipped ||= !search.isDone;
    const skipped = hasSkipped ? " Some came too fast, and are left out." : "";
    say(status, `${plural(found, "new record")}. Waiting for more…${skipped}`);
    return problem || search.problem;
  }

  const [alert, table, bar] = elements;
  return [poll(signal, step), alert, bar, table];
}

export function records(query, signal) {
  const list = h("div", { class: "records" });
  let running = new AbortController();
  signal.addEventListener("abort", () => running.abort());

  function search(query) {
    running.abort();
    running = new AbortController();
    list.replaceChildren(...(query.from === "live" ? tail : results)(query, running.signal));
  }

  search(query);
  return [
    h("section", { class: "card", "aria-label": "Records" }, searchForm(query, search), list),
  ];
}

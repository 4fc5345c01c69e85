// The search for records. Its fields are part of the address, so a search can be passed on.

import { get, sleep } from "../api.js";
import { hex } from "../bytes.js";
import { alertBox, button, field, h, href, say, select } from "../dom.js";
import { plural, sentence, size, time } from "../format.js";
import { PAGE_RECORDS, Search } from "../search.js";
import { scroller } from "../table.js";
import { openRecord, preview } from "./record.js";

/** A search rests after this time, so that a forgotten one doesn't read a terabyte. */
const SEARCH_MS = 15_000;
/** Beyond this number, the first rows make room for new ones. */
const ROWS_MAX = 1000;
const STARTS = { newest: "Newest", oldest: "Oldest", offset: "Offset", time: "Time" };
const SHOWN = { "": "Committed", all: "Also open and aborted" };
const HEADINGS = { Offset: "", Partition: "", Time: "", Key: "", Value: "", Size: "number" };

function searchForm(query, search) {
  const input = (name, more) => h("input", { name, value: query[name], ...more });
  const from = select({ name: "from", change: adapt }, STARTS, query.from);
  const offset = input("offset", { type: "number", min: 0, required: true });
  const moment = input("time", { type: "datetime-local", step: 1, required: true });
  const form = h(
    "form",
    { class: "search", role: "search", submit },
    field("From", from),
    field("Offset", offset),
    field("Local time", moment),
    field("Partition", input("partition", { type: "number", min: 0, placeholder: "all" })),
    field(
      "Key contains",
      input("key", { type: "search", maxlength: 1024, autocapitalize: "none" }),
    ),
    field("Key is", select({ name: "keyAs" }, { text: "Text", hex: "Hex" }, query.keyAs)),
    field("Transactions", select({ name: "show" }, SHOWN, query.show)),
    h("button", { class: "primary" }, "Search"),
  );

  function adapt() {
    for (const it of [offset, moment]) it.disabled = it.parentNode.hidden = from.value !== it.name;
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

function keyInHex({ key = "", keyAs }) {
  if (keyAs !== "hex") return hex(new TextEncoder().encode(key)).join("");
  const digits = key.replace(/^0x|\s/g, "");
  if (!/^([0-9a-f]{2})*$/i.test(digits))
    throw new Error("write the key as pairs of hex digits, like 00 ff");
  return digits;
}

async function begin(query, signal) {
  const { topic, partition = "", from = "newest", show = "" } = query;
  const key = keyInHex(query);
  const since = from === "time" ? new Date(query.time).getTime() : "";
  const { ranges, ...notes } = await get("ranges", { topic, partition, time: since, show }, signal);
  if (from === "offset") for (const range of ranges) range[1] = Math.max(range[1], query.offset);
  return Object.assign(new Search(ranges, { backward: from === "newest", key }), notes);
}

function row(record, open) {
  return h(
    "tr",
    // The button is for keyboards. Its click arrives here too.
    {
      click: ({ target }) =>
        (target.matches("button") || getSelection().isCollapsed) && open(record),
    },
    h("td", {}, h("button", { "aria-label": `Open offset ${record.offset}` }, record.offset)),
    h("td", { class: "partition" }, record.partition),
    h("td", { class: "muted" }, time(record.time)),
    h("td", { class: "data key" }, preview(record.key)),
    h("td", { class: "data value" }, preview(record.value)),
    h("td", { class: "number wide" }, size(record.value?.size)),
  );
}

function summary(search, found) {
  const end = search.isDone ? "That is all." : `${plural(search.read, "offset")} read so far.`;
  const order = search.isOrdered || found < 2 ? "" : " They are in order within each partition.";
  const held = search.heldBack
    ? ` Open transactions hold back the newest records of ${plural(search.heldBack, "partition")}.`
    : "";
  return found === 0 && search.isDone
    ? `No records.${held}`
    : `${plural(found, "record")}. ${end}${order}${held}`;
}

function results(query, signal) {
  const [body, alert, more] = [h("tbody"), alertBox(), button("More", load)];
  const status = h("span", { class: "muted", role: "status" }, "Searching…");
  const { topic, show = "" } = query;
  const ask = (step) => get("records", { topic, show, ...step }, signal);
  const open = (record) => openRecord(topic, record, signal);
  let [search, found] = [null, 0];

  async function fill() {
    search ??= await begin(query, signal);
    const [goal, until] = [found + PAGE_RECORDS, performance.now() + SEARCH_MS];
    while (found < goal && !search.isDone) {
      const record = search.next();
      if (record) {
        body.append(row(record, open));
        if (++found > ROWS_MAX) body.firstChild.remove();
        continue;
      }
      if (performance.now() > until) break;
      say(status, `Searching… ${plural(search.read, "offset")} read.`);
      if (!(await search.step(ask))) await sleep(250);
    }
    return search.problem;
  }

  async function load() {
    if (more.ariaDisabled) return;
    // A button that is really disabled would lose the focus.
    more.ariaDisabled = true;
    say(alert, sentence(await fill().catch((error) => error.message)));
    say(status, search ? summary(search, found) : "");
    more.ariaDisabled = null;
    more.hidden = !search || search.isDone;
  }

  load();
  const headings = Object.entries(HEADINGS).map(([text, style]) =>
    h("th", { scope: "col", class: style }, text),
  );
  return [
    alert,
    scroller(h("thead", {}, h("tr", {}, headings)), body),
    h("div", { class: "bar" }, status, more),
  ];
}

export function records(query, signal) {
  const list = h("div", { class: "records" });
  let running = new AbortController();
  signal.addEventListener("abort", () => running.abort());

  function search(query) {
    running.abort();
    running = new AbortController();
    list.replaceChildren(...results(query, running.signal));
  }

  search(query);
  return [
    h("section", { class: "card", "aria-label": "Records" }, searchForm(query, search), list),
  ];
}

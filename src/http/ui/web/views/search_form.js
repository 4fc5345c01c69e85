// The form of a search for records.

import { field, h, select } from "../dom.js";
import { time } from "../format.js";

const STARTS = { newest: "Newest", live: "Live", oldest: "Oldest", offset: "Offset", time: "Time" };
const SHOWN = { "": "Committed", all: "Also open and aborted" };
const KEY_FORMS = {
  text: "Has the text",
  exact: "Is the text",
  number: "Is the number",
  hex: "Has the hex bytes",
  exactHex: "Is the hex bytes",
};

/** A field for a local time. Its `utc` returns the time as an address has it. */
function timeInput(name, given, more) {
  const millis = new Date(given).getTime();
  const value = Number.isNaN(millis) ? null : time(millis).slice(0, 19).replace(" ", "T");
  const input = h("input", {
    name,
    value,
    type: "datetime-local",
    step: 1,
    max: "9999-12-31T23:59",
    ...more,
  });
  const first = input.value;
  // When summer time ends, a local time names two moments. So an unchanged field keeps its own.
  const utc = () => new Date(input.value === first ? millis : input.value).toISOString();
  return Object.assign(input, { utc: () => utc().replace(".000", "") });
}

/** `search` gets the query of each search that the visitor begins. */
export function searchForm(query, search) {
  const input = (name, more) => h("input", { name, value: query[name], ...more });
  const from = select({ name: "from", change: adapt }, STARTS, query.from);
  const offset = input("offset", { type: "number", min: 0, required: true });
  const moment = timeInput("time", query.time, { required: true });
  const until = timeInput("until", query.until);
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
    field("Key", words("key")),
    field("The key", select({ name: "keyAs" }, KEY_FORMS, query.keyAs)),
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
    const filled = Object.fromEntries([...new FormData(form)].filter(([, value]) => value !== ""));
    for (const { name, utc } of [moment, until]) if (filled[name]) filled[name] = utc();
    search({ topic: query.topic, ...filled });
  }

  adapt();
  return form;
}

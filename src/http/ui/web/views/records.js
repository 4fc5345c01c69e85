// The search for records. Its fields and the open record are part of the address, so both can be
// passed on.

import { address, goTo, leaveRecord, withoutRecord } from "../address.js";
import { button, h, say } from "../dom.js";
import { count, plural, sentence } from "../format.js";
import { Patience, patiently, pause } from "../patience.js";
import { Search } from "../search.js";
import { askRanges, askStep, wanted } from "../search_query.js";
import { Listing } from "./listing.js";
import { live } from "./live.js";
import { openRecord } from "./record.js";
import { searchForm } from "./search_form.js";

/** A search pauses after this time, so that a forgotten one doesn't read a terabyte. */
const SEARCH_MS = 15_000;
/** How long a search waits for an election before it begins without that partition. */
const ELECTION_MS = 3000;

/** Asks for the ranges of offsets that a search must read. */
async function rangesOf(query, signal) {
  const ask = () => patiently(() => askRanges(query, signal), signal);
  let answer = await ask();
  for (const wait = new Patience(ELECTION_MS); answer.missing.length > 0 && wait.bears(); ) {
    await pause();
    answer = await ask();
  }
  if (query.from === "offset")
    for (const range of [...answer.ranges, ...answer.later])
      range[1] = Math.max(range[1], query.offset);
  return answer;
}

const progress = ({ all, left }) => `${count(all - left)} of ${plural(all, "offset")} read`;

function summary(search, { found, cut }) {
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
    : `${plural(found, "record")}. ${end}${order}${held}${cut}`;
}

function results(query, open, signal) {
  const [more, meter] = [button("More", load), h("progress", { "aria-label": "Offsets read" })];
  const listing = new Listing(query.topic, open, signal, meter, more);
  const { alert, status } = listing;
  const pinned = () => ({ ...query, topicId: listing.topicId });
  let search = null;

  function tell() {
    meter.value = 1 - search.left / search.all;
    say(status, `Searching… ${progress(search)}.`);
  }

  async function fill() {
    if (!search) {
      const [texts, answer] = [wanted(query), await rangesOf(query, signal)];
      listing.topicId = answer.topicId;
      search = new Search(answer, (query.from ?? "newest") === "newest", texts);
    } else if (search.canRetry) {
      search.retry(search.missing.length > 0 && (await rangesOf(pinned(), signal)));
    }
    const ask = (step) => patiently(() => askStep(pinned(), step, signal), signal);
    await search.findPage(ask, SEARCH_MS, (record) => listing.append(record), tell);
    return search.problem;
  }

  async function load() {
    if (more.ariaDisabled) return;
    // A button that is really disabled would lose the focus.
    [more.ariaDisabled, meter.hidden, listing.hasMore] = [true, false, true];
    say(alert, sentence(await fill().catch((error) => error.message)));
    say(status, search ? summary(search, listing) : "");
    [more.ariaDisabled, meter.hidden] = [null, true];
    listing.hasMore = !search?.isDone || search.canRetry;
    more.hidden = !listing.hasMore;
    say(more, search?.isDone === false ? "More" : "Try again");
  }

  load();
  return [alert, listing.table, listing.controls];
}

/** Keeps the record open that the address names. Returns a function that opens another one. */
function followRecord(topic, signal) {
  let shown = null;

  function follow() {
    const { record, topicId = "" } = address().query;
    if (signal.aborted || record === shown?.record) return;
    const before = shown;
    shown = null;
    before?.dialog.close();
    const [, partition, offset] = record?.match(/^(\d+)-(\d+)$/) ?? [];
    if (offset == null) return;
    const dialog = openRecord({ topic, topicId, partition, offset }, signal);
    shown = { record, dialog };
    dialog.addEventListener("close", () => {
      if (shown?.dialog !== dialog) return;
      shown = null;
      if (!signal.aborted && address().query.record === record) leaveRecord();
    });
  }

  addEventListener("hashchange", follow, { signal });
  // The dialog must wait until the view is on the page, which would remove it.
  queueMicrotask(follow);
  return ({ partition, offset }, topicId) => {
    goTo({ ...address().query, record: `${partition}-${offset}`, topicId });
    follow();
  };
}

export function records(given, signal) {
  const [list, open] = [h("div", { class: "records" }), followRecord(given.topic, signal)];
  let [query, running] = [withoutRecord(given), new AbortController()];
  signal.addEventListener("abort", () => running.abort());

  function show() {
    running.abort();
    running = new AbortController();
    list.replaceChildren(...(query.from === "live" ? live : results)(query, open, running.signal));
  }

  function search(next) {
    query = next;
    goTo(query);
    show();
  }

  const refresh = ({ detail }) => detail.topic === query.topic && query.from !== "live" && show();
  addEventListener("produced", refresh, { signal });
  show();
  return [
    h("section", { class: "card", "aria-label": "Records" }, searchForm(query, search), list),
  ];
}

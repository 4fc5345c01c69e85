// Shows new records as they come, the newest first. It skips what it can't keep up with.

import { poll } from "../api.js";
import { button, h, patch, say } from "../dom.js";
import { plural } from "../format.js";
import { Search } from "../search.js";
import { askRanges, askStep, wanted } from "../search_query.js";
import { Listing } from "./listing.js";
import { transactionLink } from "./trouble.js";

/** How long each refresh may spend on reading new records. */
const READ_MS = 1000;

/** The offsets of a topic from which its records count as new. */
class Ends {
  /** Whether the topic was made while the visitor watched. All its records are new then. */
  isNew = false;
  topicId = null;
  #query;
  #signal;
  #offsets = new Map();
  /** The partitions that haven't answered since the visitor began to watch. */
  #unknown = new Set();
  #began;

  constructor(query, signal) {
    [this.#query, this.#signal] = [query, signal];
  }

  /** Returns the node's answer, with the ranges cut down to the new records. */
  async ask() {
    const answer = await askRanges(this.#query, this.#signal).catch((error) => {
      this.isNew ||= error.status === 404 && this.topicId == null;
      throw error;
    });
    if (answer.topicId !== this.topicId) this.#begin(answer);
    await this.#findUnknown(answer);
    const known = answer.ranges.filter(([number]) => !this.#unknown.has(number));
    const cut = ([number, from, to]) => [
      number,
      Math.max(from, this.#offsets.get(number) ?? 0),
      to,
    ];
    return { ...answer, ranges: known.map(cut) };
  }

  pass([number, , to]) {
    this.#offsets.set(number, to);
  }

  #begin({ topicId, now, ranges, missing }) {
    this.isNew ||= this.topicId != null;
    [this.topicId, this.#began] = [topicId, now];
    this.#offsets = new Map(this.isNew ? [] : ranges.map(([number, , to]) => [number, to]));
    this.#unknown = new Set(this.isNew ? [] : missing);
  }

  /** Where these partitions ended when the watch began is unknown, so the timestamps decide. */
  async #findUnknown({ ranges, missing }) {
    const back = [...this.#unknown].filter((number) => !missing.includes(number));
    if (back.length === 0) return;
    const query = { ...this.#query, from: "time", time: this.#began };
    const since = await askRanges(query, this.#signal);
    const starts = new Map([...ranges.map(([number, , to]) => [number, to]), ...since.ranges]);
    for (const number of back.filter((number) => !since.missing.includes(number))) {
      this.#offsets.set(number, starts.get(number) ?? 0);
      this.#unknown.delete(number);
    }
  }
}

const held = (partitions) => [
  `The newest records of ${plural(partitions, "partition")} wait behind `,
  transactionLink(),
  " that is open. The field Transactions can show them now.",
];

/** `open` gets the place of a record that the visitor wants to see. */
export function live(query, open, signal) {
  const pause = button("Pause", () => {
    pause.ariaPressed = pause.ariaPressed !== "true";
  });
  const [listing, ends] = [new Listing(query.topic, open, signal, pause), new Ends(query, signal)];
  const waiting = h("p", { class: "alert warn" });
  let [hasSkipped, wasHeld] = [false, false];

  async function step() {
    if (pause.ariaPressed === "true") return;
    const answer = await ends.ask();
    const { topicId, ranges, heldBack } = answer;
    if (topicId !== listing.topicId) {
      listing.clear();
      [listing.topicId, hasSkipped] = [topicId, false];
    }
    const search = new Search({ ...answer, missing: [] }, true, wanted(query), false);
    const ask = (step) => askStep({ ...query, topicId }, step, signal);
    const found = [];
    await search.findPage(ask, READ_MS, (record) => found.push(record));
    const { unfinished, canRetry } = search;
    for (const range of ranges) {
      const [number] = range;
      const isUntouched =
        unfinished.has(number) && !found.some((record) => record.partition === number);
      // What a failure has held up is read in the next refresh.
      if (isUntouched && canRetry) continue;
      ends.pass(range);
      hasSkipped ||= unfinished.has(number);
    }
    for (const record of found.reverse()) listing.prepend(record);
    // Most transactions end quickly, so a single look at one isn't reported.
    patch(waiting, [...h("p", {}, wasHeld && heldBack > 0 && held(heldBack)).childNodes]);
    wasHeld = heldBack > 0;
    const notes = [
      ends.isNew ? " The topic is new, so it is shown from its first record on." : "",
      hasSkipped ? " Some came too fast, and are left out." : "",
      listing.cut,
    ];
    say(
      listing.status,
      `${plural(listing.found, "new record")}. Waiting for more…${notes.join("")}`,
    );
    return search.problem || answer.problem;
  }

  return [poll(signal, step), waiting, listing.controls, listing.table];
}

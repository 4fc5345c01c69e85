// The table of the records that a search has found, and the button that saves them.

import { alertBox, button, h, say } from "../dom.js";
import { saveRecords } from "../download.js";
import { count, plural, sentence, size, time } from "../format.js";
import { scroller } from "../table.js";
import { preview, previewKey, ZONE } from "./record.js";

/** The most rows in the table. Beyond it, the rows that were found first are removed. */
const ROWS_MAX = 1000;
/** The most records whose places are remembered for a download. */
const PLACES_MAX = 100_000;
const HEADINGS = ["Offset", "Partition", `Time in ${ZONE}`, "Key", "Value", "Size"];

function row(record, open) {
  return h(
    "tr",
    // The row has a button for keyboard users, whose click also reaches this handler.
    { click: ({ target }) => (target.matches("button") || getSelection().isCollapsed) && open() },
    h("td", {}, h("button", { "aria-label": `Open offset ${record.offset}` }, record.offset)),
    h("td", { class: "partition" }, record.partition),
    h("td", { class: "muted" }, time(record.time)),
    h("td", { class: "data key" }, previewKey(record.key)),
    h("td", { class: "data value" }, preview(record.value)),
    h("td", { class: "number wide" }, size(record.value?.size)),
  );
}

export class Listing {
  /** The id of the topic that the records belong to. */
  topicId = "";
  /** Whether the search may find more records than those that a download saves now. */
  hasMore = false;
  found = 0;
  alert = alertBox();
  status = h("span", { class: "muted", role: "status" }, "Searching…");
  #body = h("tbody");
  #places = [];
  #saver = button("Download", () => (this.#saving ? this.#saving.abort() : this.#save()));
  #meter = h("progress", { "aria-label": "Records saved", hidden: true });
  #outcome = h("p", { class: "note saved", "aria-live": "polite" });
  #saving = null;
  #topic;
  #open;
  #signal;

  /** `open` gets the place of a record that the visitor wants to see. */
  constructor(topic, open, signal, ...controls) {
    [this.#topic, this.#open, this.#signal] = [topic, open, signal];
    const heading = (text) => h("th", { scope: "col", class: text === "Size" && "number" }, text);
    this.table = scroller(h("thead", {}, h("tr", {}, HEADINGS.map(heading))), this.#body);
    const bar = h("div", { class: "bar" }, this.status, controls, this.#meter, this.#saver);
    this.controls = h("div", {}, bar, this.#outcome);
  }

  /** A sentence about the rows that were removed, if there are any. */
  get cut() {
    return this.found > ROWS_MAX ? ` The table shows the last ${count(ROWS_MAX)} of them.` : "";
  }

  append(record) {
    this.#body.append(this.#row(record));
    if (this.found > ROWS_MAX) this.#body.firstChild.remove();
  }

  prepend(record) {
    this.#body.prepend(this.#row(record));
    if (this.found > ROWS_MAX) this.#body.lastChild.remove();
  }

  clear() {
    this.#body.replaceChildren();
    [this.#places, this.found] = [[], 0];
  }

  #row(record) {
    const place = { partition: record.partition, offset: record.offset, time: record.time };
    this.#places[this.found++ % PLACES_MAX] = place;
    return row(record, () => this.#open(place, this.topicId));
  }

  async #save() {
    const [places, source] = [[...this.#places], { topic: this.#topic, topicId: this.topicId }];
    const limits = [
      this.found > places.length ? ` Only the last ${count(PLACES_MAX)} are remembered.` : "",
      this.hasMore ? " The search isn't finished: More finds the rest." : "",
    ];
    const tell = (done) => {
      this.#meter.value = done / (places.length || 1);
      say(this.#outcome, `Saving… ${count(done)} of ${plural(places.length, "record")}.`);
    };
    this.#saving = new AbortController();
    const signal = AbortSignal.any([this.#signal, this.#saving.signal]);
    say(this.#saver, "Cancel");
    this.#meter.hidden = false;
    tell(0);
    const outcome = await saveRecords(source, places, signal, tell).then(
      (report) => report + limits.join(""),
      (error) => (signal.aborted ? "The download was cancelled." : sentence(error.message)),
    );
    say(this.#outcome, outcome);
    say(this.#saver, "Download");
    [this.#saving, this.#meter.hidden] = [null, true];
  }
}

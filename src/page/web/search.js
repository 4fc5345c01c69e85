// Walks through the records of a topic, in steps that the node answers without keeping anything.

/** The node's limits for one step. */
const RANGES_MAX = 64;
const RECORDS_MAX = 256;

export const PAGE_RECORDS = 50;

/** The unread offsets of one partition, and its records that were found but not shown yet. */
class Lane {
  ready = [];

  constructor([partition, from, to]) {
    Object.assign(this, { partition, from, to });
  }

  get isHungry() {
    return this.ready.length === 0 && this.from < this.to;
  }

  range() {
    return [this.partition, this.from, this.to];
  }

  take({ records, next }) {
    this.ready = records;
    this.from = next;
  }
}

/** Brokers only read forwards. So this reads a window before the end, and then the one before it. */
class BackwardLane extends Lane {
  #window = null;
  #span = 0;

  range(limit) {
    this.#span = Math.max(this.#span, limit);
    const start = Math.max(this.from, this.to - this.#span);
    this.#window ??= { start, next: start, found: [] };
    return [this.partition, this.#window.next, this.to];
  }

  take({ records, next }, limit) {
    const found = [...this.#window.found, ...records].slice(-limit);
    Object.assign(this.#window, { found, next });
    if (next < this.to) return;
    // A full list may have pushed out earlier records of the window.
    const isFull = found.length === limit;
    this.#span = isFull ? this.to - found[0].offset : this.#span * 4;
    this.to = isFull ? found[0].offset : this.#window.start;
    this.ready = found.reverse();
    this.#window = null;
  }
}

export class Search {
  /** How many offsets there are to read. */
  all;
  /** Why a partition was given up. */
  problem = "";
  /** How many partitions end early, before an open transaction. */
  heldBack = 0;
  /** Whether a record was passed over that its schema didn't decode. */
  hasUndecoded = false;
  #lanes;
  #later;
  #merges;
  #query;
  #sign;

  /**
   * `wanted` has the texts that a record must have, as the node takes them. The ranges in `later`
   * are read after all others.
   */
  constructor(ranges, backward, wanted, later = []) {
    const lane = (range) => (backward ? new BackwardLane(range) : new Lane(range));
    [this.#lanes, this.#later] = [ranges.map(lane), later.map(lane)];
    const lanes = Math.max(ranges.length, later.length);
    const share = Math.floor(RECORDS_MAX / Math.min(lanes, RANGES_MAX));
    this.#query = {
      ...wanted,
      keep: backward ? "last" : "first",
      limit: Math.min(PAGE_RECORDS, share),
    };
    this.#sign = backward ? -1 : 1;
    this.all = this.left;
    // The order of time needs the next record of every partition. That takes too long if there are
    // thousands, or if most partitions don't have what is wanted.
    this.isOrdered = ranges.length <= (Object.values(wanted).some(Boolean) ? 1 : RANGES_MAX);
    this.#merges = this.isOrdered;
  }

  /** How many offsets aren't read yet. */
  get left() {
    const lanes = [...this.#lanes, ...this.#later];
    return lanes.reduce((sum, lane) => sum + Math.max(0, lane.to - lane.from), 0);
  }

  get isDone() {
    return this.#areLanesDone && !this.#later.some((lane) => lane.isHungry);
  }

  get #areLanesDone() {
    return this.#lanes.every((lane) => !lane.isHungry && lane.ready.length === 0);
  }

  /** The next record, or null if that takes another step. */
  next() {
    if (this.#merges && this.#lanes.some((lane) => lane.isHungry)) return null;
    const lanes = this.#lanes.filter((lane) => lane.ready.length > 0);
    if (lanes.length === 0) return null;
    const lane = lanes.reduce((a, b) =>
      this.#sign * (b.ready[0].time - a.ready[0].time) < 0 ? b : a,
    );
    return { partition: lane.partition, ...lane.ready.shift() };
  }

  /** Reads on. `ask` sends a query to the node. Returns whether the search has come further. */
  async step(ask) {
    const { limit } = this.#query;
    let read = 0;
    if (this.#areLanesDone) [this.#lanes, this.#later, this.#merges] = [this.#later, [], false];
    const lanes = this.#lanes.filter((lane) => lane.isHungry).slice(0, RANGES_MAX);
    const ranges = lanes.map((lane) => lane.range(limit));
    const parts = await ask({ ...this.#query, ranges: JSON.stringify(ranges) });
    parts.forEach((part, at) => {
      const lane = lanes[at];
      lane.take({ next: lane.to, ...part }, limit);
      this.hasUndecoded ||= part.undecoded;
      if (part.problem) {
        this.problem = `the rest of partition ${lane.partition} is left out: ${part.problem}`;
        lane.from = lane.to;
      } else {
        read += part.next - ranges[at][1];
      }
    });
    // Those that had their turn go last.
    const served = new Set(lanes.slice(0, parts.length));
    this.#lanes = [...this.#lanes.filter((lane) => !served.has(lane)), ...served];
    return read > 0;
  }
}

// Walks through the records of a topic, in steps that the node answers without keeping anything.

/** The most partitions and records that the node accepts in one step of a search. */
const RANGES_MAX = 64;
const RECORDS_MAX = 256;

export const PAGE_RECORDS = 50;

/** The unread offsets of one partition, and its records that were found but not shown yet. */
class Scan {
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

/** Reads a partition backwards. Brokers only read forwards, so it reads ever earlier windows. */
class BackwardScan extends Scan {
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
    // The node only returns the window's last records, so a full list may lack earlier ones.
    const isFull = found.length === limit;
    this.#span = isFull ? this.to - found[0].offset : this.#span * 4;
    this.to = isFull ? found[0].offset : this.#window.start;
    this.ready = found.reverse();
    this.#window = null;
  }
}

export class Search {
  /** How many offsets the whole search has to read. */
  all;
  /** The reason why the search has left out a partition, if it has. */
  problem = "";
  /** How many partitions end early, before an open transaction. */
  heldBack = 0;
  /** Whether the search has skipped a record that couldn't be decoded with its schema. */
  hasUndecoded = false;
  #scans;
  #later;
  #merges;
  #query;
  #sign;

  /**
   * `wanted` has the texts that a record must have, as the node takes them. The ranges in `later`
   * are read after all others.
   */
  constructor(ranges, backward, wanted, later = []) {
    const scan = (range) => (backward ? new BackwardScan(range) : new Scan(range));
    [this.#scans, this.#later] = [ranges.map(scan), later.map(scan)];
    const scans = Math.max(ranges.length, later.length);
    const share = Math.floor(RECORDS_MAX / Math.min(scans, RANGES_MAX));
    this.#query = {
      ...wanted,
      keep: backward ? "last" : "first",
      limit: Math.min(PAGE_RECORDS, share),
    };
    this.#sign = backward ? -1 : 1;
    this.all = this.left;
    // Showing records in time order needs the next match of every partition. That takes too long
    // with thousands of partitions, or if most of them have no match.
    this.isOrdered = ranges.length <= (Object.values(wanted).some(Boolean) ? 1 : RANGES_MAX);
    this.#merges = this.isOrdered;
  }

  /** How many offsets aren't read yet. */
  get left() {
    const scans = [...this.#scans, ...this.#later];
    return scans.reduce((sum, scan) => sum + Math.max(0, scan.to - scan.from), 0);
  }

  get isDone() {
    return this.#areScansDone && !this.#later.some((scan) => scan.isHungry);
  }

  get #areScansDone() {
    return this.#scans.every((scan) => !scan.isHungry && scan.ready.length === 0);
  }

  /** Returns the next record that was found, or null if `step` must be called first. */
  next() {
    if (this.#merges && this.#scans.some((scan) => scan.isHungry)) return null;
    const scans = this.#scans.filter((scan) => scan.ready.length > 0);
    if (scans.length === 0) return null;
    const scan = scans.reduce((best, other) =>
      this.#sign * (other.ready[0].time - best.ready[0].time) < 0 ? other : best,
    );
    return { partition: scan.partition, ...scan.ready.shift() };
  }

  /** Runs one step of the search through `ask`. Returns whether the search has come further. */
  async step(ask) {
    const { limit } = this.#query;
    let read = 0;
    if (this.#areScansDone) [this.#scans, this.#later, this.#merges] = [this.#later, [], false];
    const scans = this.#scans.filter((scan) => scan.isHungry).slice(0, RANGES_MAX);
    const ranges = scans.map((scan) => scan.range(limit));
    const parts = await ask({ ...this.#query, ranges: JSON.stringify(ranges) });
    parts.forEach((part, at) => {
      const scan = scans[at];
      scan.take({ next: scan.to, ...part }, limit);
      this.hasUndecoded ||= part.undecoded;
      if (part.problem) {
        this.problem = `the rest of partition ${scan.partition} is left out: ${part.problem}`;
        scan.from = scan.to;
      } else {
        read += part.next - ranges[at][1];
      }
    });
    // The partitions that this step has read move to the end, so that the others get their turn.
    const served = new Set(scans.slice(0, parts.length));
    this.#scans = [...this.#scans.filter((scan) => !served.has(scan)), ...served];
    return read > 0;
  }
}

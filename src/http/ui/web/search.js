// Walks through the records of a topic, in steps that the node answers without keeping anything.

import { Patience, pause } from "./patience.js";

/** The most partitions and records that the node accepts in one step of a search. */
const RANGES_MAX = 64;
const RECORDS_MAX = 256;

const PAGE_RECORDS = 50;

/** The unread offsets of one partition, and its records that were found but not shown yet. */
class Scan {
  ready = [];
  patience = new Patience();
  /** Why the last step has failed in this partition, if it has. */
  problem = null;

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

const unread = (scans) => scans.reduce((sum, scan) => sum + Math.max(0, scan.to - scan.from), 0);

export class Search {
  /** How many offsets the whole search has to read. */
  all = 0;
  /** The partitions whose ranges aren't known, since their leaders haven't answered. */
  missing;
  /** How many partitions end early, before an open transaction. */
  heldBack;
  /** Whether the search has skipped a record that couldn't be decoded with its schema. */
  hasUndecoded = false;
  #scans = [];
  #later = [];
  /** The scans whose leaders have failed for too long. They wait for `retry`. */
  #aside = [];
  #whyMissing;
  /** Why a part of a partition can never be read, if there is such a part. */
  #damage = "";
  #isPatient;
  #merges;
  #query;
  #sign;

  /**
   * `answer` has the ranges as the node tells them. `wanted` has the texts that a record must have.
   * A search that `isPatient` waits for a partition's new leader.
   */
  constructor(answer, backward, wanted, isPatient = true) {
    const { ranges, later, missing, heldBack } = answer;
    const scans = ranges.length + later.length + 2 * missing.length;
    const share = Math.floor(RECORDS_MAX / Math.min(scans, RANGES_MAX));
    this.#query = {
      ...wanted,
      keep: backward ? "last" : "first",
      limit: Math.min(PAGE_RECORDS, share),
    };
    [this.#sign, this.#isPatient, this.heldBack] = [backward ? -1 : 1, isPatient, heldBack];
    this.#add(answer, () => true);
    // Showing records in time order needs the next match of every partition. That takes too long
    // with thousands of partitions, or if most of them have no match.
    this.isOrdered = ranges.length <= (Object.values(wanted).some(Boolean) ? 1 : RANGES_MAX);
    this.#merges = this.isOrdered;
  }

  /** Why the search leaves something out, if it does. */
  get problem() {
    const [scan] = this.#aside;
    if (scan) return `partition ${scan.partition} can't be read now: ${scan.problem}`;
    return this.missing.length > 0 ? this.#whyMissing : this.#damage;
  }

  get canRetry() {
    return this.#aside.length > 0 || this.missing.length > 0;
  }

  /** How many offsets aren't read yet. */
  get left() {
    return unread(this.#everyScan);
  }

  /** The partitions that may have further records. */
  get unfinished() {
    const scans = this.#everyScan.filter((scan) => scan.isHungry || scan.ready.length > 0);
    return new Set(scans.map((scan) => scan.partition));
  }

  /** Whether all is read, except for what waits for `retry`. */
  get isDone() {
    return this.#areScansDone && !this.#later.some((scan) => scan.isHungry);
  }

  get #everyScan() {
    return [...this.#scans, ...this.#later, ...this.#aside];
  }

  get #areScansDone() {
    return this.#scans.every((scan) => !scan.isHungry && scan.ready.length === 0);
  }

  /** Takes up the partitions that have failed. A new `answer` tells the ranges of missing ones. */
  retry(answer) {
    this.isOrdered = false;
    this.#scans.push(...this.#aside.splice(0));
    const missing = new Set(this.missing);
    if (answer) this.#add(answer, (number) => missing.has(number));
  }

  /** Calls `take` with up to a page of records, as long as there is time. `ask` runs one step. */
  async findPage(ask, millis, take, tell) {
    const until = performance.now() + millis;
    for (let found = 0; found < PAGE_RECORDS && !this.isDone; ) {
      const record = this.#next();
      if (record) {
        take(record);
        found++;
      } else if (performance.now() > until) {
        break;
      } else {
        tell?.();
        if (!(await this.#step(ask))) await pause();
      }
    }
  }

  #add({ ranges, later, missing, problem }, isNew) {
    const Kind = this.#sign < 0 ? BackwardScan : Scan;
    const scans = (all) => all.filter(([number]) => isNew(number)).map((range) => new Kind(range));
    const [first, last] = [scans(ranges), scans(later)];
    this.#scans = this.#scans.concat(first);
    this.#later = this.#later.concat(last);
    this.all += unread(first) + unread(last);
    [this.missing, this.#whyMissing] = [missing.filter(isNew), problem];
  }

  /** Returns the next record that was found, or null if a step must come first. */
  #next() {
    if (this.#merges && this.#scans.some((scan) => scan.isHungry)) return null;
    const scans = this.#scans.filter((scan) => scan.ready.length > 0);
    if (scans.length === 0) return null;
    const scan = scans.reduce((best, other) =>
      this.#sign * (other.ready[0].time - best.ready[0].time) < 0 ? other : best,
    );
    return { partition: scan.partition, ...scan.ready.shift() };
  }

  /** Runs one step of the search. Returns whether the search has come further. */
  async #step(ask) {
    const { limit } = this.#query;
    let read = 0;
    if (this.#areScansDone) [this.#scans, this.#later, this.#merges] = [this.#later, [], false];
    const scans = this.#scans.filter((scan) => scan.isHungry).slice(0, RANGES_MAX);
    const ranges = scans.map((scan) => scan.range(limit));
    const parts = await ask({ ...this.#query, ranges: JSON.stringify(ranges) });
    const served = new Set(scans.slice(0, parts.length));
    const others = this.#scans.filter((scan) => !served.has(scan));
    parts.forEach((part, at) => {
      const [scan, gain] = [scans[at], part.next - ranges[at][1]];
      read += gain;
      this.hasUndecoded ||= part.undecoded;
      scan.problem = part.problem;
      scan.take(part.isFinal ? { ...part, next: scan.to } : part, limit);
      if (part.isFinal) {
        this.#damage = `the rest of partition ${scan.partition} is left out: ${part.problem}`;
        scan.from = scan.to;
      } else if (gain > 0 || !part.problem) {
        scan.patience.reset();
      } else if (!this.#isPatient || !scan.patience.bears()) {
        this.#aside.push(scan);
        served.delete(scan);
      }
    });
    // The partitions that this step has read move to the end, so that the others get their turn.
    this.#scans = [...others, ...served];
    return read > 0;
  }
}

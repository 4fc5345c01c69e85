// Finds the partitions in which a consumer group stands still. The node keeps no history.

import { get } from "./api.js";

/** How long an offset must stand still to count as stalled. Commits and rebalances take seconds. */
const STILL_MS = 30_000;
/** How long one round may check for due records. Partitions left over come first in the next. */
const CHECK_MS = 500;

/** One partition of a group, for as long as its committed offset stays the same. */
class WatchedPartition {
  checkedAt = 0;
  #rounds = 0;
  #dueSince = null;
  #wasOpen = false;

  constructor(group, row) {
    this.group = group;
    // Without a commit, the consumer may have begun at the end, so only new records are checked.
    this.next = row.committed ?? row.open ?? row.end;
  }

  update(row) {
    // Most transactions end quickly, so only one that is open in two rounds in a row is reported.
    this.#wasOpen = row.open != null && row.open === this.open;
    if (!this.#wasOpen) this.holder = undefined;
    this.#rounds++;
    return Object.assign(this, row);
  }

  get needsCheck() {
    return this.#rounds > 1 && this.next < this.end;
  }

  /** Asks the node whether the consumer could get a record. A stall is timed from the first yes. */
  async check(signal) {
    const { topic, partition, next: from, end: to, open } = this;
    this.checkedAt = performance.now();
    const query = { topic, partition, from, to, open: open ?? "" };
    Object.assign(this, await get("due", query, signal));
    const waits = this.isDue === false || (open != null && this.next >= open);
    this.#dueSince = waits ? null : (this.#dueSince ?? this.checkedAt);
  }

  get isHeld() {
    return this.#wasOpen && this.next >= this.open;
  }

  get isStuck() {
    return this.#dueSince != null && performance.now() - this.#dueSince >= STILL_MS;
  }
}

/** Returns a function that finds the partitions that are stalled, or wait for a transaction. */
export function stalls(signal) {
  let last = new Map();
  return async () => {
    const now = new Map();
    for (const { name, partitions } of await get("lagging", {}, signal)) {
      for (const row of partitions) {
        const key = `${row.topic} ${row.partition} ${row.committed} ${name}`;
        now.set(key, (last.get(key) ?? new WatchedPartition(name, row)).update(row));
      }
    }
    last = now;
    const [all, until] = [[...now.values()], performance.now() + CHECK_MS];
    const due = all.filter((place) => place.needsCheck);
    for (const place of due.sort((left, right) => left.checkedAt - right.checkedAt)) {
      // Errors are ignored, since the partition's leader may just be changing.
      if (performance.now() < until) await place.check(signal).catch(() => {});
    }
    return all.filter((place) => place.isStuck || place.isHeld);
  };
}

// Finds the partitions in which a consumer group stands still. The node keeps no history.

import { get } from "./api.js";

/** Clients commit every five seconds, and a rebalance takes about as long. */
const STILL_MS = 30_000;
/** How long one round may look at records. The other partitions come first in the next one. */
const LOOK_MS = 500;

/** One partition of a group, for as long as its committed offset stays the same. */
class Place {
  lookedAt = 0;
  #rounds = 0;
  #dueSince = null;
  #wasOpen = false;

  constructor(group, row) {
    this.group = group;
    // Without a commit, the consumer may have begun at the end. So only what comes now counts.
    this.next = row.committed ?? row.open ?? row.end;
  }

  update(row) {
    // Most transactions end within a moment.
    this.#wasOpen = row.open != null && row.open === this.open;
    if (!this.#wasOpen) this.holder = undefined;
    this.#rounds++;
    return Object.assign(this, row);
  }

  get needsLook() {
    return this.#rounds > 1 && this.next < this.end;
  }

  /** Asks whether the consumer could get a record. The time counts from the first yes. */
  async look(signal) {
    const { topic, partition, next: from, end: to, open } = this;
    this.lookedAt = performance.now();
    const query = { topic, partition, from, to, open: open ?? "" };
    Object.assign(this, await get("due", query, signal));
    const waits = this.isDue === false || (open != null && this.next >= open);
    this.#dueSince = waits ? null : (this.#dueSince ?? this.lookedAt);
  }

  get isHeld() {
    return this.#wasOpen && this.next >= this.open;
  }

  get isStuck() {
    return this.#dueSince != null && performance.now() - this.#dueSince >= STILL_MS;
  }
}

/** Returns a function that asks the node, and returns the places that are stuck or held. */
export function stalls(signal) {
  let last = new Map();
  return async () => {
    const now = new Map();
    for (const { name, partitions } of await get("lagging", {}, signal)) {
      for (const row of partitions) {
        const key = `${row.topic} ${row.partition} ${row.committed} ${name}`;
        now.set(key, (last.get(key) ?? new Place(name, row)).update(row));
      }
    }
    last = now;
    const [all, until] = [[...now.values()], performance.now() + LOOK_MS];
    for (const place of all.filter((it) => it.needsLook).sort((a, b) => a.lookedAt - b.lookedAt)) {
      // A leader may just be moving.
      if (performance.now() < until) await place.look(signal).catch(() => {});
    }
    return all.filter((place) => place.isStuck || place.isHeld);
  };
}

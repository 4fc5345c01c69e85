// Remembers the last samples, and turns counters into rates. The node keeps no history.

export const SAMPLES = 60;

export function remember(samples, sample) {
  if (samples.push(sample) > SAMPLES) samples.shift();
  return samples;
}

/** The sum of the known values, or null if there is none. */
export function sum(rows, of) {
  const known = rows.map(of).filter((value) => value != null);
  return known.length ? known.reduce((a, b) => a + b) : null;
}

/** A counter's growth per second. If it has fallen, it was reset, and the rate is unknown. */
export function rate(before, now, seconds) {
  return before != null && now != null && now >= before && seconds > 0
    ? (now - before) / seconds
    : null;
}

/** Returns a function that gives each row of an answer its `rate` and `trend` of records. */
export function recordRates(key) {
  let last = { rows: new Map() };
  return ({ at, rows }) => {
    for (const row of rows) {
      const before = last.rows.get(row[key]);
      row.rate = rate(before?.latest, row.latest, at - last.at);
      row.trend = remember(before?.trend ?? [], row.rate);
    }
    last = { at, rows: new Map(rows.map((row) => [row[key], row])) };
  };
}

/** Returns a function that adds to each node the rates of its counters since the last answer. */
export function nodeRates() {
  let last = new Map();
  return ({ rows }) => {
    for (const row of rows) {
      const [before, now] = [last.get(row.node)?.pulse, row.pulse];
      if (!before || !now) continue;
      row.produced = rate(before.produced, now.produced, now.at - before.at);
      row.fetched = rate(before.fetched, now.fetched, now.at - before.at);
      if (row.produced == null) continue;
      row.stages = {};
      for (const [stage, counts] of Object.entries(now.stages)) {
        row.stages[stage] = counts.map((total, at) =>
          Math.max(0, total - before.stages[stage][at]),
        );
      }
    }
    last = new Map(rows.map((row) => [row.node, row]));
  };
}

/** Returns a function that turns a disk's counters into rates, and names the limit it has hit. */
export function diskRates() {
  let last;
  return (disk) => {
    const [before, seconds] = [last, disk.at - last?.at];
    last = disk;
    const rates = (before, now) => ({
      bytes: rate(before?.bytes, now.bytes, seconds),
      operations: rate(before?.operations, now.operations, seconds),
    });
    const { bytes, operations } = rates(before?.limited, disk.limited);
    return {
      rows: disk.rows.map((row, at) => ({ user: row.user, ...rates(before?.rows[at], row) })),
      limit: bytes + operations >= 0.5 && (operations > bytes ? "operations" : "bytes"),
    };
  };
}

/** Returns a function that turns the counters of disk readers into rates, highest first. */
export function readerRates() {
  const key = ({ client, topic }) => `${topic} ${client}`;
  let [last, rows] = [null, []];
  return ({ at, readers }) => {
    // A node reuses its numbers for a moment.
    if (at === last?.at) return rows;
    const rated = (row) => rate(last?.bytes.get(key(row)) ?? 0, row.bytes, at - last?.at);
    rows = last ? readers.map((row) => ({ ...row, rate: rated(row) })) : [];
    rows = rows.filter((row) => row.rate > 0).sort((a, b) => b.rate - a.rate);
    last = { at, bytes: new Map(readers.map((row) => [key(row), row.bytes])) };
    return rows;
  };
}

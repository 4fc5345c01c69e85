// Saves the records that a search has found, as far as they can still be read.

import { get } from "./api.js";
import { asLine, download, inWrittenOrder } from "./export.js";
import { count, plural, sentence } from "./format.js";
import { mayPass, Patience, pause } from "./patience.js";

/** The most records that the node accepts in one step. */
const RECORDS_MAX = 256;

/** The places of each partition, in the order of their offsets. */
function byPartition(places) {
  const queues = new Map(places.map((place) => [place.partition, []]));
  for (const place of places) queues.get(place.partition).push(place);
  return [...queues.values()];
}

function report(all, saved, gone, problem) {
  const unread = all - saved - gone;
  return [
    saved === all
      ? `Saved ${plural(all, "record")}.`
      : `Saved ${count(saved)} of ${plural(all, "record")}.`,
    gone > 0 && `${count(gone)} had expired or been deleted.`,
    unread > 0 && sentence(`${count(unread)} couldn't be read: ${problem}`),
  ]
    .filter(Boolean)
    .join(" ");
}

/** Saves the records at `places`, and says how it went. `tell` gets the number of those done. */
export async function saveRecords({ topic, topicId }, places, signal, tell) {
  const ordered = inWrittenOrder(places);
  const [lines, patience] = [new Map(), new Patience()];
  let [queues, gone, done, problem] = [byPartition(ordered), 0, 0, "the broker sends none of them"];

  async function step(queue) {
    const [{ partition }] = queue;
    const offsets = JSON.stringify(queue.slice(0, RECORDS_MAX).map((place) => place.offset));
    for (const record of await get("download", { topic, topicId, partition, offsets }, signal)) {
      const place = queue.shift();
      if (!record) gone++;
      else if (record.problem)
        problem = `offset ${place.offset} of partition ${partition}: ${record.problem}`;
      else lines.set(place, asLine(topic, partition, record));
      done++;
    }
  }

  // The partitions take turns, so one without a leader doesn't hold up the others.
  while (queues.length > 0) {
    const before = done;
    for (const queue of queues) {
      await step(queue).catch((error) => {
        problem = error.message;
        if (!mayPass(error)) queue.length = 0;
      });
      signal.throwIfAborted();
      tell(done);
    }
    queues = queues.filter((queue) => queue.length > 0);
    if (done > before) patience.reset();
    else if (patience.bears()) await pause();
    else break;
  }
  const saved = ordered.map((place) => lines.get(place)).filter(Boolean);
  if (saved.length > 0) download(`${topic}.jsonl`, saved);
  return report(ordered.length, saved.length, gone, problem);
}

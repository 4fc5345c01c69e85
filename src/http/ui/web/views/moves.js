// The moves of partitions, by the nodes that they leave and go to.

import { get, poll } from "../api.js";
import { link } from "../dom.js";
import { size, UNKNOWN, visible } from "../format.js";
import { numbers, occasional } from "../table.js";

const PERIOD_MS = 2000;

const sorted = (nodes) => [...nodes].sort((left, right) => left - right).join(", ");
const named = (nodes) => (nodes ? `node${nodes.length > 1 ? "s" : ""} ${sorted(nodes)}` : UNKNOWN);

function target({ from_nodes: from, to_nodes: to }) {
  if (!from || !to || sorted(from) !== sorted(to)) return named(to);
  return from[0] === to[0]
    ? `another journal on ${named(to)}`
    : `${named(to)}, led by node ${to[0]}`;
}

const PROGRESS = [
  numbers("Partition", "partition", String),
  { title: "From", cell: (row) => named(row.from_nodes) },
  { title: "To", cell: target },
  numbers("Size", "bytes", size),
  numbers("Left to copy", "bytes_left", size),
  {
    title: "State",
    cell: (row) => (row.reason ? `${row.state}, because ${row.reason}` : row.state),
    style: "name",
  },
];

const topicOf = ({ topic }) => link(visible(topic), "topic", { topic, tab: "Partitions" });

/** Returns a table of the moves of all topics, and a function to fill it. */
export const allMoves = () =>
  occasional("Moves of partitions", [
    { title: "Topic", cell: topicOf, style: "name" },
    ...PROGRESS,
  ]);

/** The moves of one topic. A cancelled move stays listed for good, so it is only shown if wanted. */
export function moves(topic, withCancelled, signal) {
  const [table, show] = occasional("Moves of partitions", PROGRESS);

  async function step() {
    try {
      const { rows } = await get("moves", { topic }, signal);
      show(rows.filter((row) => withCancelled || row.state !== "cancelled"));
    } catch (error) {
      // Without a move, the error would only repeat that of the topic's other parts.
      if (!table.hidden) throw error;
    }
  }

  table.append(poll(signal, step, PERIOD_MS));
  return table;
}

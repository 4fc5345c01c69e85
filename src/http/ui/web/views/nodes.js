// The list of nodes.

import { get, poll } from "../api.js";
import { badge, h, muted, say } from "../dom.js";
import { count, duration, sentence, size, speed, time, UNKNOWN, visible } from "../format.js";
import { diskRates, nodeRates, readerRates } from "../history.js";
import { numbers, occasional, Table } from "../table.js";
import { percentile } from "./latency.js";
import { allMoves } from "./moves.js";

function health({ up, pulse, problem }) {
  if (!up) return badge("down", "bad");
  if (problem) return badge("no answer", "warn");
  return pulse?.full ? badge("disk full", "bad") : badge("up", "good");
}

const state = (row) => [
  health(row),
  row.drained && badge("drained", "warn"),
  row.leaving && badge("being removed", "warn"),
];

const JOURNALS =
  "A journal, also called a Raft group, holds many partitions. Several nodes keep a copy of it, " +
  "and one of them leads it. A drained node only leads those that no other node can.";

const figure = (title, cell) => ({ title, cell: (row) => cell(row) ?? UNKNOWN, style: "number" });

const COLUMNS = [
  { title: "Node", key: "node", cell: (row) => row.node },
  { title: "State", cell: state },
  { title: "Address", cell: (row) => visible(row.address) },
  { title: "Rack", cell: (row) => visible(row.rack ?? UNKNOWN) },
  { title: "Release", cell: (row) => visible(row.pulse?.release ?? UNKNOWN) },
  numbers("Shards", "shards"),
  figure("Journals led", ({ pulse }) => pulse && `${pulse.led} of ${pulse.groups}`),
  figure("Clients", ({ pulse }) => count(pulse?.connections)),
  numbers("Produced", "produced", speed),
  numbers("Consumed", "fetched", speed),
  figure("Produce p99", ({ stages }) => stages && duration(percentile(stages.total, 0.99))),
  figure("Disk free", ({ disk }) => disk && `${size(disk.free)} of ${size(disk.bytes)}`),
];

export function nodeProblem({ rows }) {
  const row = rows.find(({ problem }) => problem);
  return row && `the numbers of node ${row.node} are missing: ${row.problem}`;
}

/** Returns a table of this node's disk traffic by kind of work, and a function to fill it. */
function diskUsers() {
  const [state, rates] = [muted(), diskRates()];
  const columns = [
    { title: "User", cell: (row) => row.user },
    numbers("Bytes", "bytes", speed),
    numbers("Operations a second", "operations"),
  ];
  const table = new Table({ title: "Disk", columns, tools: state });
  const show = (disk) => {
    table.element.hidden = !disk;
    if (!disk) return;
    const { rows, limit } = rates(disk);
    say(state, `Node ${disk.node}${limit ? `, at its limit of ${limit}` : ""}`);
    table.show({ rows });
  };
  show();
  return [table.element, show];
}

/** Returns a table of the clients that the journal cache misses, and a function to fill it. */
function diskReaders() {
  const [state, rates] = [muted(), readerRates()];
  const columns = [
    { title: "Client id", cell: (row) => visible(row.client || UNKNOWN) },
    { title: "Topic", cell: (row) => visible(row.topic) },
    numbers("From the disk", "rate", speed),
  ];
  const empty = "No client reads from the disk.";
  const table = new Table({ title: "Journal cache", columns, tools: state, empty });
  const show = (cache) => {
    table.element.hidden = !cache;
    if (!cache) return;
    const { node, bytes, seconds, readers } = cache;
    say(state, `Node ${node} has the last ${count(seconds)} s in ${size(bytes)}`);
    const hidden = { rows: [], empty: "to see who reads, you need the right ALTER on the cluster" };
    table.show(readers ? { rows: rates(cache) } : hidden);
  };
  show();
  return [table.element, show];
}

const MOVED_BY_LOAD = [
  { title: "Time", cell: (row) => time(row.at) },
  { title: "What", cell: (row) => visible(row.what) },
  { title: "Where", cell: (row) => visible(row.way) },
  { title: "Why", cell: (row) => sentence(visible(row.why)) },
];

export function nodes(_, signal) {
  const table = new Table({ title: "Nodes", columns: COLUMNS, empty: "No node is known yet." });
  table.element.classList.add("stacked");
  table.element.append(h("p", { class: "note" }, JOURNALS));
  const addRates = nodeRates();
  const [disk, showDisk] = diskUsers();
  const [cache, showCache] = diskReaders();
  const [moving, showMoving] = allMoves();
  const [moved, showMoved] = occasional("Moved by load", MOVED_BY_LOAD);
  const alert = poll(signal, async () => {
    const answer = await get("nodes", { disks: true }, signal);
    addRates(answer);
    table.show(answer);
    showDisk(answer.ownDisk);
    showCache(answer.ownCache);
    showMoving(answer.moves);
    showMoved(answer.balancerMoves);
    return answer.mayDescribe
      ? nodeProblem(answer)
      : "the numbers need the right DESCRIBE on the cluster";
  });
  return [h("h1", { class: "unseen" }, "Nodes"), alert, table.element, moving, moved, disk, cache];
}

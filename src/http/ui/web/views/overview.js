// The whole cluster on one screen.

import { get, poll } from "../api.js";
import { sparkline } from "../charts.js";
import { badge, h, link, muted, patch, tile } from "../dom.js";
import { count, plural, size, speed, visible } from "../format.js";
import { nodeRates, recordRates, remember, sum } from "../history.js";
import { Table } from "../table.js";
import { GROUPS } from "./groups.js";
import { latency } from "./latency.js";
import { nodeProblem } from "./nodes.js";
import { TOPICS } from "./topics.js";

function brief(options, largestFirst, view) {
  const columns = options.columns.filter((column) => !column.style?.includes("detail"));
  const tools = link(`All ${view}`, view);
  return new Table({ ...options, columns, tools, largestFirst, nameOf: null, pageRows: 6 });
}

/** Sorts topics by their traffic of the last minute, and then by size. */
function busiestFirst(rows) {
  const traffic = new Map(rows.map((row) => [row, sum(row.trend, (rate) => rate) ?? 0]));
  rows.sort((left, right) => traffic.get(right) - traffic.get(left) || right.bytes - left.bytes);
}

/** Says which part a total lacks, if it lacks any. */
const without = (part) => part && badge(`without ${part}`, "warn");
const some = (number, noun) => number > 0 && plural(number, noun);

function nodesTile({ rows, cluster }) {
  const mark = (words, mood, is) => {
    const { length } = rows.filter(is);
    return length > 0 && badge(`${length} ${words}`, mood);
  };
  const marks = [
    mark("down", "bad", (row) => !row.up),
    mark("without an answer", "warn", (row) => row.up && row.problem),
    mark("drained", "warn", (row) => row.drained),
    mark("being removed", "warn", (row) => row.leaving),
  ].filter(Boolean);
  const up = `${rows.filter((row) => row.up).length} of ${rows.length}`;
  return tile("Nodes up", up, marks.length ? marks : muted(`cluster ${visible(cluster)}`));
}

function tiles({ cluster, topics, records, produced, fetched }) {
  const { mayDescribe } = cluster;
  const lacking = (key) => topics.rows.filter((row) => row[key] == null).length + topics.omitted;
  const silent = cluster.rows.filter((row) => mayDescribe && !row.pulse).map((row) => row.node);
  const nodes =
    silent.length > 1 ? plural(silent.length, "node") : silent.length > 0 && `node ${silent}`;
  const sized = topics.rows.filter((row) => !mayDescribe || row.bytes != null);
  return [
    tile("Records/s", count(records.at(-1)), [
      sparkline(records),
      without(some(lacking("latest"), "topic")),
    ]),
    tile("Produced", speed(produced.at(-1)), [sparkline(produced), without(nodes)]),
    tile("Consumed", speed(fetched.at(-1)), [sparkline(fetched), without(nodes)]),
    tile("Stored", size(sum(sized, (row) => row.bytes)), [
      muted(`in ${plural(sum(sized, (row) => row.partitions) ?? 0, "partition")}`),
      mayDescribe && without(some(lacking("bytes"), "topic")),
    ]),
    nodesTile(cluster),
  ];
}

export function overview(_, signal) {
  const none = { rows: [], omitted: 0 };
  const seen = { cluster: null, topics: none, records: [], produced: [], fetched: [] };
  const [addNodeRates, addRecordRates] = [nodeRates(), recordRates("name")];
  const [topics, groups] = [brief(TOPICS, "rate", "topics"), brief(GROUPS, "lag", "groups")];
  const top = h("div", { class: "tiles" });
  const stages = latency();
  const drawTiles = () => seen.cluster && patch(top, tiles(seen));

  async function askNodes() {
    seen.cluster = await get("nodes", {}, signal);
    addNodeRates(seen.cluster);
    for (const key of ["produced", "fetched"])
      remember(
        seen[key],
        sum(seen.cluster.rows, (row) => row[key]),
      );
    stages.show(seen.cluster);
    drawTiles();
    return nodeProblem(seen.cluster);
  }

  async function askTopics() {
    seen.topics = await get("topics", {}, signal);
    addRecordRates(seen.topics);
    remember(
      seen.records,
      sum(seen.topics.rows, (row) => row.rate),
    );
    // The table sorts by the present rate, and keeps this order among equal rates.
    busiestFirst(seen.topics.rows);
    topics.show(seen.topics);
    drawTiles();
    return seen.topics.problem;
  }

  topics.element.append(poll(signal, askTopics));
  groups.element.append(poll(signal, async () => groups.show(await get("groups", {}, signal))));
  return [
    h("h1", { class: "unseen" }, "Overview"),
    poll(signal, askNodes),
    top,
    stages.element,
    h("div", { class: "pair" }, topics.element, groups.element),
  ];
}

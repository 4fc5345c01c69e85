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

function tiles({ cluster, topics, records, produced, fetched }) {
  const up = cluster.rows.filter((row) => row.up).length;
  const down = cluster.rows.length - up;
  const partitions = sum(topics.rows, (row) => row.partitions) ?? 0;
  const scope = `${topics.omitted ? "the first " : ""}${plural(partitions, "partition")}`;
  return [
    tile("Records/s", count(records.at(-1)), sparkline(records)),
    tile("Produced", speed(produced.at(-1)), sparkline(produced)),
    tile("Consumed", speed(fetched.at(-1)), sparkline(fetched)),
    tile("Stored", size(sum(topics.rows, (row) => row.bytes)), muted(`in ${scope}`)),
    tile(
      "Nodes up",
      `${up} of ${up + down}`,
      down ? badge(`${down} down`, "bad") : muted(`cluster ${visible(cluster.cluster)}`),
    ),
  ];
}

export function overview(_, signal) {
  const seen = { cluster: null, topics: { rows: [] }, records: [], produced: [], fetched: [] };
  const [addNodeRates, addRecordRates] = [nodeRates(), recordRates("name")];
  const [topics, groups] = [brief(TOPICS, "bytes", "topics"), brief(GROUPS, "lag", "groups")];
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

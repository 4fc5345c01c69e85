// Says what is wrong, above every view.

import { get, poll } from "../api.js";
import { h, link, patch } from "../dom.js";
import { count, plural, size, visible } from "../format.js";

const NODES_PERIOD_MS = 2000;
const GROUPS_PERIOD_MS = 5000;
/** Clients commit every five seconds, and a rebalance takes about as long. */
const STILL_MS = 30_000;
/** Most transactions end within a moment. */
const HELD_MS = 4000;
const GROUPS_NAMED = 3;

const line = (mood, ...words) => h("p", { class: `alert ${mood}` }, ...words);
const named = (nodes) =>
  nodes.length === 1 ? `Node ${nodes} is` : `Nodes ${nodes.join(", ")} are`;

function ofNodes({ nodes, down, full, journals, leaderless, filling, racks }) {
  const isLost = down.length > 0 && (leaderless > 0 || 2 * down.length >= nodes);
  const stopped = leaderless
    ? `${count(leaderless)} of ${plural(journals, "journal")}`
    : "Journals";
  return [
    isLost &&
      line(
        "bad",
        `The majority is lost. ${named(down)} down. ${stopped} have no leader, so their partitions`,
        " take no records. Start those nodes again.",
      ),
    !isLost && down.length > 0 && line("warn", `${named(down)} down. The others go on.`),
    full.length > 0 &&
      line(
        "bad",
        `${named(full)} out of disk space, so records are refused. Free some space, or shorten`,
        " a topic's retention.",
      ),
    racks && line("warn", `Mind the racks: ${visible(racks)}.`),
    ...Object.entries(filling).map(([node, [bytes, all]]) => {
      const far = all ? `: ${size(bytes)} of ${size(all)}` : "";
      return line("warn", `Replicas on node ${node} are being filled${far}. They don't vote yet.`);
    }),
  ].filter(Boolean);
}

export const transactionLink = (id) =>
  link(id ? `transaction ${visible(id)}` : "a transaction", "transactions");

function ofGroup({ name, lag, held }) {
  const group = ["Group ", link(visible(name), "group", { group: name })];
  const records = plural(lag, "record");
  return held == null
    ? line("warn", group, ` stands still: it runs and has ${records} to read, but commits nothing.`)
    : line("warn", group, " waits for ", transactionLink(held), `, with ${records} to read.`);
}

/** Returns a function that picks the groups whose offsets haven't moved for a while. */
function stillGroups() {
  let last = new Map();
  return (rows) => {
    const now = performance.now();
    for (const row of rows) {
      const before = last.get(row.name);
      row.since = before?.at === row.at && before.held === row.held ? before.since : now;
    }
    last = new Map(rows.map((row) => [row.name, row]));
    return rows.filter((row) => now - row.since >= (row.held == null ? STILL_MS : HELD_MS));
  };
}

/** The views tell if the node doesn't answer, so these requests fail in silence. */
export function trouble(signal) {
  const [nodes, groups, still] = [h("div"), h("div"), stillGroups()];

  async function askNodes() {
    patch(nodes, await get("trouble", {}, signal).then(ofNodes, () => []));
  }

  async function askGroups() {
    const found = still(await get("lagging", {}, signal).catch(() => []));
    const more = found.length - GROUPS_NAMED;
    const lines = found
      .sort((a, b) => b.lag - a.lag)
      .slice(0, GROUPS_NAMED)
      .map(ofGroup);
    if (more > 0) lines.push(line("warn", `So do ${count(more)} more.`));
    patch(groups, lines);
  }

  poll(signal, askNodes, NODES_PERIOD_MS);
  poll(signal, askGroups, GROUPS_PERIOD_MS);
  return [nodes, groups];
}

// Shows warnings about the cluster's nodes, stalled consumers and neglected queues above every view.

import { get, poll } from "../api.js";
import { h, link, patch } from "../dom.js";
import { age, count, plural, sentence, size, visible } from "../format.js";
import { sum } from "../history.js";
import { stalls } from "../stalls.js";

const NODES_PERIOD_MS = 2000;
const GROUPS_PERIOD_MS = 5000;
/** The queues are checked in one of this many checks of the consumer groups. */
const QUEUES_EVERY = 3;
const GROUPS_NAMED = 3;

const line = (mood, ...words) => h("p", { class: `alert ${mood}` }, ...words);
const named = (nodes) =>
  nodes.length === 1 ? `Node ${nodes} is` : `Nodes ${nodes.join(", ")} are`;

/** The warning for a node that is catching up. */
function ofBehind({ node, bytes, seconds, loses }) {
  const far = `Node ${node} is ${size(bytes)} behind`;
  if (seconds != null) return line("warn", `${far}: ${age(1000 * seconds)} left.`);
  return line(loses ? "bad" : "warn", `${far}: it ${loses ? "loses ground" : "doesn't gain"}.`);
}

/** The warning for journals without a leader. It is red if that stops a partition. */
function ofLeaderless({ leaderless, journals, stopped, down }) {
  const cause = `There is no leader for ${count(leaderless)} of ${plural(journals, "journal")}`;
  const cure = down.length > 0 && " Start the nodes that are down.";
  if (!stopped) return line("bad", cause, ", so partitions that lie there take no records.", cure);
  if (stopped.topics.length === 0) {
    const effect = "but consumer groups and transactions that are kept there must wait.";
    return line("warn", cause, ". No topic that you can see has a partition there, ", effect, cure);
  }
  const topics = stopped.topics.flatMap(([topic, partitions]) => [
    ", ",
    `${plural(partitions, "partition")} of `,
    link(visible(topic), "topic", { topic, tab: "Partitions" }),
  ]);
  const more = stopped.more > 0 && `, and those of ${plural(stopped.more, "other topic")}`;
  return line("bad", cause, ", so these take no records: ", topics.slice(1), more, ".", cure);
}

/** The warnings about nodes. `before`, the previous answer, is used to hide brief elections. */
function ofNodes(answer, before) {
  const { node, nodes, down, full, bucket, limits, leaderless, filling, behind, racks } = answer;
  const isLost = 2 * down.length >= nodes;
  const isStopped = leaderless > 0 && (isLost || before?.leaderless > 0);
  return [
    isLost &&
      line(
        "bad",
        `The majority is lost. ${named(down)} down, or cut off from node ${node}, which serves this page.`,
      ),
    !isLost && down.length > 0 && line("warn", `${named(down)} down. The others go on.`),
    isStopped && ofLeaderless(answer),
    full.length > 0 &&
      line(
        "bad",
        `${named(full)} out of disk space, so records are refused. Free some space, or shorten`,
        " a topic's retention.",
      ),
    bucket.length > 0 &&
      line("warn", `${named(bucket)} in trouble with the bucket: hutong cluster status says why.`),
    ...limits.map((warning) => line("warn", `A limit is near: ${visible(warning)}.`)),
    racks && line("warn", `Mind the racks: ${visible(racks)}.`),
    ...Object.entries(filling).map(([node, [bytes, all]]) => {
      const far = all ? `: ${size(bytes)} of ${size(all)}` : "";
      return line("warn", `Replicas on node ${node} aren't filled yet${far}. They don't vote.`);
    }),
    ...behind.map(ofBehind),
  ].filter(Boolean);
}

export const transactionLink = (id) =>
  link(id ? `transaction ${visible(id)}` : "a transaction", "transactions");

const unread = (places) => sum(places, (place) => place.lag ?? place.end - place.next);

/** The warning for one group's partitions, which are all stalled or all wait for transactions. */
function ofGroup(places) {
  const [{ group: name, topic, partition, next: offset, isHeld, isDue, holder }] = places;
  const group = ["Consumer group ", link(visible(name), "group", { group: name })];
  const records = `, with ${plural(unread(places), "record")} to read`;
  if (isHeld) return line("warn", group, " waits for ", transactionLink(holder), records, ".");
  const record = { topic, partition, from: "offset", offset };
  return line(
    "warn",
    group,
    isDue ? " stands still in " : " commits nothing in ",
    link(`partition ${partition} of ${topic}`, "topic", record),
    places.length > 1 && ` and ${count(places.length - 1)} more`,
    records,
    isDue
      ? ": it runs, but commits nothing there."
      : ". They may be delayed or aborted: to tell, you need the right READ on the topic.",
  );
}

function ofGroups(places) {
  const groups = new Map();
  for (const place of places) {
    const key = `${place.isHeld} ${place.group}`;
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(place);
  }
  const worst = [...groups.values()].sort((a, b) => unread(b) - unread(a));
  const lines = worst.splice(0, GROUPS_NAMED).map(ofGroup);
  return worst.length ? [...lines, line("warn", `So do ${count(worst.length)} more.`)] : lines;
}

/** The warnings for the share groups that keep records beyond their retention. */
function ofQueues(all) {
  const lines = all.slice(0, GROUPS_NAMED).map(({ group, topic, records }) => {
    const name = link(visible(group), "group", { group });
    const what = ` keeps ${plural(records, "record")} of ${topic} beyond their retention`;
    return line("warn", "Share group ", name, what, ". Start its consumers, or delete it.");
  });
  const more = all.length - lines.length;
  return more ? [...lines, line("warn", `So do ${count(more)} more.`)] : lines;
}

/** The warning for a check that has failed. Without it, the web UI would suggest all is well. */
const unknown = (what, error) => [line("warn", sentence(`${what} is unknown: ${error.message}`))];

export function trouble(signal) {
  const [nodes, groups, stalled] = [h("div"), h("div"), stalls(signal)];
  const queues = h("div");
  let [before, rounds] = [null, 0];

  async function askNodes() {
    try {
      const answer = await get("trouble", {}, signal);
      patch(nodes, ofNodes(answer, before));
      before = answer;
    } catch (error) {
      patch(nodes, unknown("the state of the cluster", error));
    }
  }

  async function askGroups() {
    patch(groups, await stalled().then(ofGroups, (why) => unknown("the state of consumers", why)));
    // This request has no poll of its own, since a browser only has six connections to a node. If
    // it fails, so does the one above, whose warning is enough.
    if (rounds++ % QUEUES_EVERY === 0)
      patch(queues, await get("holding", {}, signal).then(ofQueues, () => []));
  }

  poll(signal, askNodes, NODES_PERIOD_MS);
  poll(signal, askGroups, GROUPS_PERIOD_MS);
  return [nodes, groups, queues];
}

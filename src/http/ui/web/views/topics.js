// The list of topics.

import { get, poll } from "../api.js";
import { sparkline } from "../charts.js";
import { badge, h, link, muted } from "../dom.js";
import { count, size, visible } from "../format.js";
import { recordRates } from "../history.js";
import { numbers, Table } from "../table.js";
import { createTopic } from "./changes.js";
import { trash } from "./trash.js";

export const topicLink = (topic) => link(visible(topic), "topic", { topic });

export function topicsOf({ topics, moreTopics }) {
  const links = topics.flatMap((topic) => [", ", topicLink(topic)]).slice(1);
  return [...links, moreTopics > 0 && muted(` and ${count(moreTopics)} more`)];
}

function name(row) {
  return [
    topicLink(row.name),
    row.mirror && badge("mirror"),
    row.bucketBytes > 0 && badge(`${size(row.bucketBytes)} in the bucket`),
    row.leaderless > 0 && badge(`${count(row.leaderless)} without leader`, "bad"),
    row.behind > 0 && badge(`${count(row.behind)} under-replicated`, "warn"),
  ];
}

/** The columns that topics and partitions share. */
export const GROWTH = [
  numbers("Size", "bytes", size),
  numbers("Records/s", "rate"),
  { title: "Trend", cell: (row) => sparkline(row.trend), style: "trend wide" },
];

export const TOPICS = {
  title: "Topics",
  empty: "No topics to show. This makes one: echo hello | hutong produce orders",
  nameOf: (row) => row.name,
  columns: [
    { title: "Topic", key: "name", cell: name, style: "name" },
    numbers("Partitions", "partitions", count, "wide"),
    numbers("Replicas", "replicas", count, "wide detail"),
    numbers("Records", "records", count, "wide detail"),
    ...GROWTH,
  ],
};

export function topics(_, signal) {
  const table = new Table({ ...TOPICS, tools: createTopic() });
  const addRates = recordRates("name");
  const alert = poll(signal, async () => {
    const answer = await get("topics", { filter: table.filter }, signal);
    addRates(answer);
    table.show(answer);
    return answer.problem;
  });
  return [h("h1", { class: "unseen" }, "Topics"), alert, table.element, trash(signal)];
}

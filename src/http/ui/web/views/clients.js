// The clients of the cluster, and the producers of one topic.

import { badge, h, link, muted } from "../dom.js";
import { age, count, size, speed, UNKNOWN, visible } from "../format.js";
import { numbers, polledTable } from "../table.js";
import { topicLink } from "./topics.js";

const topicsOf = (row) => [...row.writes, ...row.reads].map((used) => used.topic);
const nameOf = (row) =>
  [row.client, row.user, row.address, row.library, ...topicsOf(row)].join(" ");

const client = (row) => [
  visible(row.client) || muted("(no id)"),
  row.connections === 0 && [" ", badge("disconnected")],
  row.hasMoreTopics && [" ", badge("uses more topics than are counted", "warn")],
];

const user = ({ user }) => link(visible(user), "clients", { user });
const library = (row) => visible(row.library) || UNKNOWN;
const lastRecord = (ms) => (ms == null ? UNKNOWN : ms < 2000 ? "now" : `${age(ms)} ago`);

const WHO = [
  { title: "Client id", key: "client", cell: client, style: "name" },
  { title: "User", key: "user", cell: user, style: "name" },
  { title: "Address", key: "address", cell: (row) => visible(row.address), style: "name" },
  { title: "Library", key: "library", cell: library, style: "name" },
  numbers("Connections", "connections"),
];

/** Shows the rate while records flow, and otherwise when the last one did. */
function use({ topic, deleted, rate, idleMs }) {
  const name = deleted ? [visible(topic), " ", badge("deleted")] : topicLink(topic);
  const quiet = idleMs == null ? "no record yet" : lastRecord(idleMs);
  return h("div", {}, name, muted(` ${rate > 0 ? speed(rate) : quiet}`));
}

const uses = (all, more) =>
  all.length ? [all.map(use), more > 0 && muted(`and ${count(more)} more`)] : UNKNOWN;

const CLIENTS = {
  title: "Clients",
  empty: "No clients to show.",
  nameOf,
  columns: [
    ...WHO,
    {
      title: "Writes",
      key: "writeRate",
      cell: (row) => uses(row.writes, row.moreWrites),
      style: "name",
    },
    {
      title: "Reads",
      key: "readRate",
      cell: (row) => uses(row.reads, row.moreReads),
      style: "name",
    },
  ],
};

const PRODUCERS = {
  title: "Producers",
  empty: "The nodes know of no producer. They remember one for up to a day, until they restart.",
  nameOf,
  columns: [
    ...WHO,
    numbers("Rate", "writeRate", speed),
    { title: "Total", cell: (row) => size(row.writes[0]?.bytes), style: "number" },
    { title: "Last record", cell: (row) => lastRecord(row.writes[0]?.idleMs), style: "number" },
  ],
};

/** On a phone each client is a block, so that no column is left out. */
function stackedTable(options, query, signal) {
  const [alert, table] = polledTable(options, "clients", query, signal);
  table.classList.add("stacked");
  return [alert, table];
}

export function clients({ topic = "", user = "" }, signal) {
  const limits = [user && `user ${visible(user)}`, topic && `topic ${visible(topic)}`];
  const title = ["Clients", limits.filter(Boolean).join(" and ")].filter(Boolean).join(" of ");
  const tools = (topic || user) && link("All clients", "clients");
  return [
    h("h1", { class: topic || user ? "name" : "unseen" }, title),
    ...stackedTable({ ...CLIENTS, tools: tools || null }, { topic, user }, signal),
  ];
}

export function producers({ topic }, signal) {
  const tools = link("With readers", "clients", { topic });
  return stackedTable({ ...PRODUCERS, tools }, { topic, producers: true }, signal);
}

// One topic: its records, its partitions, its producers, its consumers or its settings.

import { get, poll } from "../api.js";
import { badge, h, heading, link, muted, tabs } from "../dom.js";
import { count, visible } from "../format.js";
import { recordRates } from "../history.js";
import { numbers, polledTable, Table } from "../table.js";
import { alterTopic, deleteTopic, sendRecord } from "./changes.js";
import { producers } from "./clients.js";
import { GROUPS } from "./groups.js";
import { moves } from "./moves.js";
import { records } from "./records.js";
import { topicSchemas } from "./schema.js";
import { GROWTH } from "./topics.js";

function leader(row) {
  if (row.leader == null) return badge("none", "bad");
  return [`node ${row.leader}`, h("span", { class: "wide" }, muted(` shard ${row.shard}`))];
}

function replicas(row) {
  return row.replicas.map((node) =>
    row.inSync.includes(node) ? badge(node) : badge(`${node} behind`, "warn"),
  );
}

function partitions({ topic }, signal) {
  const open = ({ partition }) => link(partition, "topic", { topic, partition });
  const table = new Table({
    title: "Partitions",
    empty: "No partitions to show.",
    nameOf: (row) => String(row.partition),
    columns: [
      { title: "Partition", key: "partition", cell: open },
      { title: "Leader", key: "leader", cell: leader },
      { title: "Replicas on nodes", cell: replicas, style: "wide" },
      numbers("First offset", "earliest", count, "wide"),
      numbers("Next offset", "latest", count, "wide"),
      ...GROWTH,
    ],
  });
  const addRates = recordRates("partition");
  const alert = poll(signal, async () => {
    const answer = await get("partitions", { topic, filter: table.filter }, signal);
    addRates(answer);
    table.show(answer);
    return answer.problem;
  });
  return [alert, table.element];
}

const CONSUMERS = {
  ...GROUPS,
  empty: "No consumer group reads this topic.",
  columns: GROUPS.columns.filter((column) => column.title !== "Topics"),
};

const breaksAtDots = (name) => name.split(/(?<=\.)/).flatMap((part) => [part, h("wbr")]);

const SETTINGS = {
  title: "Settings in effect",
  empty: "The topic has no settings.",
  nameOf: (row) => row.name,
  columns: [
    { title: "Setting", key: "name", cell: (row) => breaksAtDots(row.name), style: "name" },
    {
      title: "Value",
      cell: (row) => [visible(row.value), row.unit && muted(` ${row.unit}`)],
      style: "name",
    },
    {
      title: "Set by",
      key: "source",
      cell: ({ source }) => badge(source, source === "default" ? "" : "good"),
    },
  ],
};

const TABS = {
  Records: records,
  Partitions: partitions,
  Producers: producers,
  Consumers: ({ topic }, signal) => polledTable(CONSUMERS, "groups", { topic }, signal),
  Settings: ({ topic }, signal) => polledTable(SETTINGS, "settings", { topic }, signal),
};

export function topic({ topic = "", tab, ...query }, signal) {
  const [open, bar] = tabs("Topic", TABS, tab, "topic", { topic });
  return [
    heading(visible(topic), sendRecord(topic), alterTopic(topic), deleteTopic(topic)),
    topicSchemas(topic, signal),
    moves(topic, open === "Partitions", signal),
    bar,
    ...TABS[open]({ topic, ...query }, signal),
  ];
}

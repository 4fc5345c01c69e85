// One topic: its records, its partitions or its settings.

import { get, poll } from "../api.js";
import { badge, h, href, link, muted, tab } from "../dom.js";
import { count, visible } from "../format.js";
import { recordRates } from "../history.js";
import { numbers, Table } from "../table.js";
import { records } from "./records.js";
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

function settings({ topic }, signal) {
  const table = new Table({
    title: "Settings that aren't the default",
    empty: "All settings have their defaults.",
    columns: [
      { title: "Setting", cell: (row) => row.name },
      { title: "Value", cell: (row) => visible(row.value), style: "name" },
      { title: "Set by", cell: (row) => row.source },
    ],
  });
  const alert = poll(signal, async () => table.show(await get("settings", { topic }, signal)));
  return [alert, table.element];
}

const TABS = { Records: records, Partitions: partitions, Settings: settings };

export function topic({ topic = "", tab: wanted, ...query }, signal) {
  const open = Object.hasOwn(TABS, wanted) ? wanted : "Records";
  const tabs = Object.keys(TABS).map((name) =>
    tab(name, href("topic", { topic, tab: name }), name === open),
  );
  return [
    h("h1", {}, visible(topic)),
    h("nav", { class: "tabs", "aria-label": "Topic" }, tabs),
    ...TABS[open]({ topic, ...query }, signal),
  ];
}

// The list of consumer groups and share groups, and one group with its members and partitions.

import { get, poll } from "../api.js";
import { sparkline } from "../charts.js";
import { badge, h, heading, link, patch, tile } from "../dom.js";
import { age, count, plural, UNKNOWN, visible } from "../format.js";
import { remember } from "../history.js";
import { numbers, polledTable, Table } from "../table.js";
import { resetOffsets } from "./changes.js";
import { queueParts, upTo } from "./jobs.js";
import { topicLink, topicsOf } from "./topics.js";
import { transactionLink } from "./trouble.js";

const nameOf = (group) => visible(group) || "(no name)";
const state = (row) => badge(row.state, { Stable: "good", Empty: "" }[row.state] ?? "warn");

/** A lag is only an upper bound if a consumer has never committed, and may have begun at the end. */
const lagOf = ({ lag, lagIsBound }) => upTo(lagIsBound && lag > 0, count(lag));

function name({ name, isQueue, isBookmark, letters, lettersAreBound }) {
  return [
    link(nameOf(name), "group", { group: name }),
    isQueue && badge(isBookmark ? "bookmark" : "queue"),
    letters > 0 && badge(upTo(lettersAreBound, plural(letters, "dead letter")), "warn"),
  ];
}

export const GROUPS = {
  title: "Consumer groups",
  empty: "No consumer groups to show.",
  nameOf: (row) => row.name,
  columns: [
    { title: "Group", key: "name", cell: name, style: "name" },
    { title: "State", key: "state", cell: state },
    { title: "Topics", cell: topicsOf, style: "name wide detail" },
    { ...numbers("Lag", "lag"), cell: lagOf },
  ],
};

export const groups = (_, signal) => [
  h("h1", { class: "unseen" }, "Consumer groups"),
  ...polledTable(GROUPS, "groups", {}, signal),
];

/** Shows a committed offset as a link to the record that the group reads next. */
function committed({ topic, partition, committed: offset }) {
  return offset == null
    ? UNKNOWN
    : link(count(offset), "topic", { topic, partition, from: "offset", offset });
}

const lag = (row) => [lagOf(row), row.held != null && badge("held back", "warn")];

const PARTITIONS = {
  title: "Partitions",
  empty: "The consumer group has no offsets and no partitions.",
  nameOf: (row) => `${row.topic} ${row.partition}`,
  columns: [
    { title: "Topic", key: "topic", cell: (row) => topicLink(row.topic), style: "name" },
    numbers("Partition", "partition", String),
    { ...numbers("Committed", "committed"), cell: committed },
    numbers("Next offset", "latest", count, "wide"),
    { ...numbers("Lag", "lag"), cell: lag },
    { title: "Member", key: "owner", cell: (row) => visible(row.owner), style: "name wide" },
  ],
};

const queuesOf = (group) => ({
  title: "Queues",
  empty: "The share group reads no topic.",
  nameOf: PARTITIONS.nameOf,
  columns: [
    PARTITIONS.columns[0],
    {
      ...numbers("Partition", "partition"),
      cell: ({ topic, partition }) => link(String(partition), "group", { group, topic, partition }),
    },
    { ...numbers("Start", "committed", count, "wide"), cell: committed },
    numbers("Ready", "ready"),
    numbers("Locked", "locked"),
    numbers("Waiting", "waiting"),
    numbers("Dying", "dying", count, "wide"),
    numbers("Dead", "dead"),
    numbers("Due for", "waitMs", age, "wide"),
    numbers("Oldest", "ageMs", age, "wide"),
  ],
});

/** The sentences about a share group's lost and held records, stalled queues and longest backlog. */
function troubles({ lost, heldRecords, stalled, keyBacklog, rows }) {
  const row = keyBacklog > 0 && rows.find((row) => row.keyBacklog === keyBacklog);
  return [
    lost > 0 && [
      `${count(lost)} records were deleted before the group had finished them. `,
      "With the topic's hutong.retention.queues=wait, retention keeps such records. ",
    ],
    heldRecords > 0 &&
      `${count(heldRecords)} records stay beyond their retention until the group finishes them. `,
    stalled > 0 &&
      `New records wait in ${count(stalled)} of its queues: the broker's log names the bound. `,
    row && [
      `One key has a backlog of ${count(keyBacklog)} records, from offset `,
      committed({ ...row, committed: row.keyOffset }),
      ` of partition ${row.partition} of ${row.topic} on.`,
    ],
  ].flat();
}

const MEMBERS = {
  title: "Members",
  empty: "No consumer of this group runs.",
  columns: [
    { title: "Member", key: "id", cell: (row) => visible(row.id), style: "name" },
    { title: "Client", key: "client", cell: (row) => visible(row.client), style: "name wide" },
    { title: "Host", key: "host", cell: (row) => visible(row.host) },
    numbers("Partitions", "partitions"),
  ],
};

export function group({ group = "", ...query }, signal) {
  const [partitions, members] = [new Table(PARTITIONS), new Table(MEMBERS)];
  const queues = new Table(queuesOf(group));
  let shown = partitions;
  queues.element.hidden = true;
  const top = h("div", { class: "tiles" });
  const held = h("p", { class: "alert warn" });
  const lags = [];
  let hasQueueParts = false;

  function addQueueParts() {
    const { warnings, lists, settings } = queueParts({ group, ...query }, signal);
    held.after(warnings);
    queues.element.after(...lists);
    members.element.after(settings);
    hasQueueParts = true;
  }

  const alert = poll(signal, async () => {
    const answer = await get("group", { group, filter: shown.filter }, signal);
    for (const row of answer.rows) row.owner = answer.members.rows[row.member]?.id ?? UNKNOWN;
    const isQueue = answer.protocol === "share";
    if (isQueue && !hasQueueParts) addQueueParts();
    shown = isQueue ? queues : partitions;
    [partitions.element.hidden, queues.element.hidden] = [isQueue, !isQueue];
    shown.show(answer);
    members.show(answer.members);
    const row = answer.rows.find((row) => row.held != null);
    const words = [
      row && ["The group has read up to ", transactionLink(row.held), ", which is open. "],
      answer.lagIsBound && [
        "Where nothing is committed, all records count as lag: ",
        "the consumer is stuck at the first one, or has begun at the end.",
      ],
    ];
    patch(held, [...h("p", {}, isQueue ? troubles(answer) : words).childNodes]);
    patch(top, [
      tile("Lag in records", lagOf(answer), sparkline(remember(lags, answer.lag))),
      tile("Members", count(answer.members.rows.length + answer.members.omitted), state(answer)),
      isQueue ? tile("Oldest record", age(answer.ageMs)) : tile("Protocol", answer.protocol),
    ]);
  });
  const tables = [partitions, queues, members].map((table) => table.element);
  return [heading(nameOf(group), resetOffsets(group)), alert, held, top, ...tables];
}

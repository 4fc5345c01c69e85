// The buttons and forms that change something.

import { get } from "../api.js";
import { changeButton, input, lines } from "../dialog.js";
import { field, h, href, select } from "../dom.js";
import { count, plural, time, visible } from "../format.js";
import { numbers, Table } from "../table.js";
import { encodings } from "./encodings.js";

const number = (name, min, placeholder) => input(name, { type: "number", min, placeholder });

const go = (view, query) => {
  location.hash = href(view, query);
};

/** Goes to a topic's view, unless the visitor must first read that a setting has no effect. */
function goUnlessIdle({ withoutEffect }, outcome, query) {
  if (withoutEffect.length)
    return `${outcome} Hutong accepts ${withoutEffect.join(", ")} for Kafka's tools, with no effect.`;
  go("topic", query);
}

/** Keeps a form to the topic that has the name when it opens. A producer may create another. */
function sameTopic(topic) {
  const ask = () => get("topic-id", { topic });
  let asked = ask().catch(() => null);
  return async () => {
    asked = (await asked) ?? (await ask());
    return asked;
  };
}

export const createTopic = () =>
  changeButton("Create topic", () => ({
    name: "create-topic",
    fields: [
      field("Name", input("topic", { required: true, maxlength: 249 })),
      field("Partitions", number("partitions", 1, "the cluster's default")),
      field("Replicas", number("replicas", 1, "the cluster's default")),
      field("Settings, one in each line", lines("settings", "retention.ms=7d")),
    ],
    done: (answer, { topic }) => goUnlessIdle(answer, "The topic is created.", { topic }),
  }));

export const alterTopic = (topic) =>
  changeButton(
    "Alter topic",
    () => ({
      name: "alter-topic",
      given: { topic },
      confirm: topic,
      typed: true,
      pin: sameTopic(topic),
      warning:
        "A shorter retention deletes records, and so does compaction. With more partitions, " +
        "a key may go to another partition than before.",
      fields: [
        field(
          "Settings, one in each line. Without a value, a setting goes back to its default",
          lines("settings", "retention.ms=7d"),
        ),
        field("Partitions", number("partitions", 1, "as many as now")),
      ],
      accept: "Alter topic, and delete the records",
      done: (answer) => goUnlessIdle(answer, "The topic is altered.", { topic, tab: "Settings" }),
    }),
    "Alter",
  );

export const deleteTopic = (topic) =>
  changeButton(
    "Delete topic",
    () => ({
      name: "delete-topic",
      given: { topic },
      confirm: topic,
      typed: true,
      pin: sameTopic(topic),
      warning:
        "This deletes the topic with all its records. If the cluster keeps it in its trash, " +
        "the list of topics shows for how long it can come back.",
      done: () => go("topics"),
    }),
    "Delete",
  );

export const undeleteTopic = ({ id, name }) =>
  changeButton(
    "Undelete topic",
    () => ({
      name: "undelete-topic",
      given: { id },
      fields: [field("Name", input("topic", { value: name, required: true, maxlength: 249 }))],
      accept: "Undelete, and replace the new topic",
      insist: "Replace it although consumers may skip records",
      done: (_, { topic }) => go("topic", { topic }),
    }),
    "Undelete",
  );

function recordFields(topic) {
  const encoding = encodings(topic);
  const kinds = { "": "Record", true: "Tombstone, no value" };
  const [value, kind] = [lines("value"), select({ name: "tombstone", change: adapt }, kinds)];

  function adapt() {
    value.disabled = value.parentNode.hidden = encoding.value.hidden = kind.value !== "";
  }

  return [
    field("Key", input("key", { placeholder: "none" })),
    encoding.key,
    field("Value", value),
    encoding.value,
    field("Headers, one in each line", lines("headers", "source=shop")),
    field("Partition", number("partition", 0, "by the key")),
    field("Kind", kind),
  ];
}

export const sendRecord = (topic) =>
  changeButton("Send record", () => ({
    name: "send-record",
    given: { topic },
    fields: recordFields(topic),
    accept: "Send it all the same",
    // The brokers drop a record that the same producer sends again.
    pin: () => get("producer"),
    done({ partition, offset }) {
      dispatchEvent(new CustomEvent("produced", { detail: { topic } }));
      const place = offset < 0 ? "in" : `at offset ${offset} of`;
      return `The record is ${place} partition ${partition}.`;
    },
    again: "Send it once more",
  }));

const TARGETS = {
  earliest: "The first record",
  latest: "The end",
  time: "A time",
  offset: "An offset",
  shift: "So many records further",
};

const PREVIEW = {
  title: "New offsets",
  empty: "No offsets.",
  pageRows: 8,
  columns: [
    { title: "Topic", cell: (row) => visible(row.topic), style: "name" },
    numbers("Partition", "partition", String),
    numbers("Old", "old", count),
    numbers("New", "new", count),
  ],
};

function resetFields() {
  const to = select({ name: "to", change: adapt }, TARGETS);
  const moment = input("time", { type: "datetime-local", step: 1, required: true });
  const at = input("at", { type: "number", required: true });
  const fields = [
    field("Topic", input("topic", { placeholder: "all that the group has read" })),
    field("Partition", number("partition", 0, "all")),
    field("To", to),
    field("Local time", moment),
    field("Number", at),
  ];

  function adapt() {
    moment.disabled = moment.parentNode.hidden = to.value !== "time";
    at.disabled = at.parentNode.hidden = !["offset", "shift"].includes(to.value);
  }

  adapt();
  return fields;
}

function mustStop(members) {
  const text = members
    ? `The group has ${plural(members, "running consumer")}. Stop all of them first.`
    : "No consumer of the group runs now. All must stay stopped until the offsets are set.";
  return h("p", { class: members > 0 && "alert warn" }, text);
}

export const resetOffsets = (group) =>
  changeButton("Reset offsets", () => ({
    name: "reset-offsets",
    given: { group },
    confirm: group,
    warning: "The consumer group will skip records, or get them again.",
    fields: resetFields(),
    prepare: ({ time: at, ...rest }) => (at ? { ...rest, at: new Date(at).getTime() } : rest),
    async preview(fields) {
      const table = new Table(PREVIEW);
      const { members, offsets, topicIds, preview, ...answer } = await get("reset", fields);
      table.show(answer);
      return { shown: [table.element, mustStop(members)], fields: { offsets, topicIds, preview } };
    },
  }));

export const abortTransaction = ({ name: id, began }) =>
  changeButton(
    "Abort transaction",
    () => ({
      name: "abort-transaction",
      given: { id, began },
      confirm: id,
      warning:
        `This aborts the transaction of ${visible(id)} that began at ${time(began)}, and no ` +
        "later one. Its records and offsets will never count, and its producer gets an error. " +
        "This is for a producer that is gone or stuck.",
    }),
    "Abort",
  );

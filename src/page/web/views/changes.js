// The buttons and forms that change something.

import { get } from "../api.js";
import { changeButton, input, lines } from "../dialog.js";
import { field, href, select } from "../dom.js";
import { count, visible } from "../format.js";
import { numbers, Table } from "../table.js";

const number = (name, min, placeholder) => input(name, { type: "number", min, placeholder });

const go = (view, query) => {
  location.hash = href(view, query);
};

export const createTopic = () =>
  changeButton("Create topic", () => ({
    name: "create-topic",
    fields: [
      field("Name", input("topic", { required: true, maxlength: 249 })),
      field("Partitions", number("partitions", 1, "the cluster's default")),
      field("Replicas", number("replicas", 1, "the cluster's default")),
      field("Settings, one in each line", lines("settings", "retention.ms=7d")),
    ],
    done: (_, { topic }) => go("topic", { topic }),
  }));

export const alterTopic = (topic) =>
  changeButton(
    "Alter topic",
    () => ({
      name: "alter-topic",
      given: { topic },
      confirm: topic,
      typed: true,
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
      done: () => go("topic", { topic, tab: "Settings" }),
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
      done: (_, { topic }) => go("topic", { topic }),
    }),
    "Undelete",
  );

export const sendRecord = (topic) =>
  changeButton("Send record", () => ({
    name: "send-record",
    given: { topic },
    fields: [
      field("Key", input("key", { placeholder: "none" })),
      field("Value", lines("value")),
      field("Headers, one in each line", lines("headers", "source=shop")),
      field("Partition", number("partition", 0, "by the key")),
      field("Kind", select({ name: "tombstone" }, { "": "Record", true: "Tombstone, no value" })),
    ],
    done: ({ partition, offset }) => `The record is at offset ${offset} of partition ${partition}.`,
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
  const time = input("time", { type: "datetime-local", step: 1, required: true });
  const at = input("at", { type: "number", required: true });
  const fields = [
    field("Topic", input("topic", { placeholder: "all that the group has read" })),
    field("To", to),
    field("Local time", time),
    field("Number", at),
  ];

  function adapt() {
    time.disabled = time.parentNode.hidden = to.value !== "time";
    at.disabled = at.parentNode.hidden = !["offset", "shift"].includes(to.value);
  }

  adapt();
  return fields;
}

export const resetOffsets = (group) =>
  changeButton("Reset offsets", () => ({
    name: "reset-offsets",
    given: { group },
    confirm: group,
    warning: "The group will skip records, or get them again. Its consumers must be stopped.",
    fields: resetFields(),
    prepare: ({ time, ...rest }) => (time ? { ...rest, at: new Date(time).getTime() } : rest),
    async preview(fields) {
      const table = new Table(PREVIEW);
      table.show(await get("reset", fields));
      return table.element;
    },
  }));

export const abortTransaction = (id) =>
  changeButton(
    "Abort transaction",
    () => ({
      name: "abort-transaction",
      given: { id },
      confirm: id,
      warning:
        `The records and offsets of ${visible(id)} will never count, and its producer gets an ` +
        "error. This is for a producer that is gone or stuck.",
    }),
    "Abort",
  );

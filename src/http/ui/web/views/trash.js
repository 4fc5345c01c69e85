// The deleted topics that can come back.

import { get, poll } from "../api.js";
import { h } from "../dom.js";
import { count, size, time, visible } from "../format.js";
import { numbers, Table } from "../table.js";
import { undeleteTopic } from "./changes.js";

const toSecond = (millis) => time(millis).replace(/\.\d+$/, "");

function undelete(row) {
  const button = undeleteTopic(row);
  // A table keeps a button that looks the same, so the id must tell those of two topics apart.
  button.dataset.id = row.id;
  button.ariaLabel = `Undelete ${visible(row.name)}`;
  return h("div", { class: "tools" }, button);
}

const TRASH = {
  title: "Deleted topics",
  empty: "The trash is empty.",
  nameOf: (row) => row.name,
  columns: [
    { title: "Topic", key: "name", cell: (row) => visible(row.name), style: "name" },
    numbers("Records", "records", count),
    numbers("Size", "bytes", size, "wide"),
    { title: "Deleted", key: "deletedAt", cell: (row) => toSecond(row.deletedAt), style: "wide" },
    {
      title: "Kept until",
      cell: ({ expiresAt }) => (expiresAt == null ? "the hold ends" : toSecond(expiresAt)),
      style: "wide",
    },
    { title: "Action", cell: undelete },
  ],
};

/** The table only shows while the trash has topics. */
export function trash(signal) {
  const table = new Table(TRASH);
  table.element.hidden = true;
  const alert = poll(signal, async () => {
    const answer = await get("trash", { filter: table.filter }, signal);
    table.element.hidden = !answer.rows.length && !table.filter;
    table.show(answer);
  });
  // The list of topics already says why the node doesn't answer.
  table.element.append(alert);
  return table.element;
}

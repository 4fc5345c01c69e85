// The list of open transactions.

import { badge, h } from "../dom.js";
import { age, visible } from "../format.js";
import { numbers, polledTable } from "../table.js";
import { abortTransaction } from "./changes.js";
import { topicsOf } from "./topics.js";

/** The attribute keeps a row's button from being reused for another transaction. */
const abort = (row) =>
  row.state === "Ongoing" &&
  h("span", { class: "tools", "data-id": `${row.began} ${row.name}` }, abortTransaction(row));

const TRANSACTIONS = {
  title: "Open transactions",
  empty: "No transaction is open.",
  nameOf: (row) => row.name,
  largestFirst: "ageMs",
  columns: [
    { title: "Transactional id", key: "name", cell: (row) => visible(row.name), style: "name" },
    { title: "State", key: "state", cell: (row) => badge(row.state), style: "wide" },
    { title: "Topics", cell: topicsOf, style: "name wide" },
    numbers("Open for", "ageMs", age),
    numbers("Timeout", "timeoutMs", age, "wide"),
    { title: "Action", cell: abort },
  ],
};

export const transactions = (_, signal) => [
  h("h1", { class: "unseen" }, "Transactions"),
  ...polledTable(TRANSACTIONS, "transactions", {}, signal),
];

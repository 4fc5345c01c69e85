// Users, ACLs and quotas.

import { badge, h, tabs } from "../dom.js";
import { speed, visible } from "../format.js";
import { polledTable } from "../table.js";

const text = (title, key, style = "name") => ({
  title,
  key,
  style,
  cell: (row) => visible(row[key]),
});
const nameOf = (row) => Object.values(row).join(" ");
const permission = (row) => badge(row.permission, row.permission === "DENY" ? "bad" : "good");
const rate = (row) => (row.name.endsWith("byte_rate") ? speed(row.rate) : `${row.rate}/s`);

const TABLES = {
  Users: {
    empty: "There are no users. This makes one: hutong user create NAME",
    columns: [text("User", "name"), text("Mechanisms", "mechanisms")],
  },
  ACLs: {
    empty: "There are no ACLs. 'hutong acl allow' makes one.",
    columns: [
      text("Principal", "principal"),
      { title: "Permission", key: "permission", cell: permission },
      text("Operation", "operation", ""),
      text("Resource", "resource", ""),
      text("Name", "name"),
      text("Pattern", "pattern", ""),
      text("From", "host", ""),
    ],
  },
  Quotas: {
    empty: "There are no quotas. 'hutong quota set' makes one.",
    columns: [
      text("For", "whom"),
      text("Quota", "name"),
      { title: "Rate", cell: rate, style: "number" },
    ],
  },
};

export function access({ tab }, signal) {
  const [title, bar] = tabs("Access", TABLES, tab, "access");
  const [alert, table] = polledTable(
    { title, nameOf, ...TABLES[title] },
    title.toLowerCase(),
    {},
    signal,
  );
  if (title === "ACLs") table.classList.add("stacked");
  return [h("h1", { class: "unseen" }, "Access"), bar, alert, table];
}

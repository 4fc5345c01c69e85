// The subjects of the schema registry, and one subject with its versions.

import { get, poll } from "../api.js";
import { badge, button, field, h, heading, href, link, patch, say, select, tile } from "../dom.js";
import { count, UNKNOWN, visible } from "../format.js";
import { numbers, Table } from "../table.js";
import { SCHEMAS_PERIOD_MS, schemaCards, subjectLink } from "./schema.js";
import { changeCards } from "./schema_changes.js";
import { topicLink } from "./topics.js";

const SUBJECTS = {
  title: "Subjects",
  empty: "No subjects to show. This makes one: hutong schema register orders-value order.avsc",
  nameOf: (row) => row.name,
  columns: [
    { title: "Subject", key: "name", cell: (row) => subjectLink(row.name), style: "name" },
    { title: "Format", key: "format", cell: (row) => (row.format ? badge(row.format) : UNKNOWN) },
    numbers("Latest version", "version", count, "wide"),
    numbers("Id", "id", (id) => String(id ?? UNKNOWN), "wide"),
  ],
};

export function subjects(_, signal) {
  const [table, source] = [new Table(SUBJECTS), h("p", { class: "note" })];
  table.element.append(source);

  async function refresh() {
    const answer = await get("subjects", { filter: table.filter }, signal);
    table.show(answer);
    const notes = [
      answer.registry && `From the registry at ${answer.registry}.`,
      answer.rows.some((row) => !row.format) &&
        "Only the first subjects that fit the filter have their details.",
    ];
    say(source, notes.filter(Boolean).join(" "));
  }

  const alert = poll(signal, refresh, SCHEMAS_PERIOD_MS);
  return [h("h1", { class: "unseen" }, "Schemas"), alert, table.element];
}

const LEVELS = {
  NONE: "Any new version is accepted",
  BACKWARD: "A new version must read what the latest wrote",
  BACKWARD_TRANSITIVE: "A new version must read what all others wrote",
  FORWARD: "The latest version must read what a new one writes",
  FORWARD_TRANSITIVE: "All versions must read what a new one writes",
  FULL: "A new version and the latest must read each other",
  FULL_TRANSITIVE: "A new version and all others must read each other",
};

function versionsTable(subject) {
  const own = ({ version, isShown }) =>
    h(
      "a",
      { href: href("subject", { subject, version }), "aria-current": isShown && "page" },
      `Version ${version}`,
    );
  const changes = ({ version, from }) =>
    from != null && link(`Since version ${from}`, "subject", { subject, version, from });
  const columns = [
    { title: "Version", cell: own },
    { title: "Changes", cell: changes },
  ];
  const table = new Table({ title: "Versions", columns, empty: "No versions.", pageRows: 10 });
  table.element.classList.add("versions");
  return table;
}

/** Lets the visitor choose any two versions. */
function compareForm(subject, versions, version, from) {
  const options = Object.fromEntries(versions.map((each) => [each, `Version ${each}`]));
  const before = versions.findLast((each) => each < version) ?? versions[0];
  const older = select({}, options, String(from ?? before));
  const newer = select({}, options, String(version));
  const compare = () => {
    location.hash = href("subject", { subject, version: newer.value, from: older.value });
  };
  return [field("From", older), field("To", newer), button("Compare", compare)];
}

function tiles({ versions, level, topic }) {
  const meaning = Object.hasOwn(LEVELS, level) && h("span", { class: "note" }, LEVELS[level]);
  return [
    tile("Latest version", count(versions.at(-1))),
    topic != null && tile("Topic", topicLink(topic)),
    tile("Compatibility", visible(level?.replace("_", " ") ?? UNKNOWN), meaning),
  ].filter(Boolean);
}

/** Shows a `version`, or else the latest one. With `from`, it shows the changes since that one. */
export function subject({ subject = "", version, from }, signal) {
  const [top, cards] = [h("div", { class: "tiles subject" }), h("div", { class: "cards" })];
  const [table, compare] = [versionsTable(subject), h("div", { class: "search" })];
  table.element.append(compare);
  let offered = "";

  async function showCards(shown) {
    const query = { subject, version: shown };
    const next = await (from == null
      ? get("schema", query, signal).then((schema) => schemaCards(schema, `Version ${shown}`, true))
      : get("schema-changes", { ...query, from }, signal).then(changeCards));
    patch(cards, next);
  }

  /** A visitor may read the version that a schema refers to, without a right on its subject. */
  async function showVersionAlone(error) {
    if (error.status === 403 && version != null) await showCards(version);
    throw error;
  }

  async function refresh() {
    const answer = await get("subject", { subject }, signal).catch(showVersionAlone);
    const { versions } = answer;
    const shown = Number(version ?? versions.at(-1));
    patch(top, tiles(answer));
    const row = (each, at) => ({ version: each, from: versions[at - 1], isShown: each === shown });
    table.show({ rows: versions.map(row).reverse() });
    // The form is kept while it is right, and with it what the visitor has chosen.
    if (offered !== String(versions)) {
      offered = String(versions);
      compare.hidden = versions.length < 2;
      compare.replaceChildren(...compareForm(subject, versions, shown, from));
    }
    await showCards(version ?? shown);
  }

  return [
    heading(visible(subject)),
    poll(signal, refresh, SCHEMAS_PERIOD_MS),
    top,
    h("div", { class: "pair schema" }, cards, table.element),
  ];
}

// One schema: its text, the schemas that it refers to, and the subjects that have it.

import { get, poll } from "../api.js";
import { badge, card, h, heading, link, muted, patch } from "../dom.js";
import { count, sentence, visible } from "../format.js";

/** Schemas change rarely, and a registry of others may be far away. */
export const SCHEMAS_PERIOD_MS = 5000;

export const subjectLink = (subject) => link(visible(subject), "subject", { subject });

export const versionLink = ({ subject, version }) =>
  link(`${visible(subject)}, version ${version}`, "subject", { subject, version });

/** `id` is a number, or the GUID that a record's header has. */
export const schemaLink = (id) => link(`schema ${id}`, "schema", { id });

export const schemaText = ({ text }) => h("pre", { tabindex: 0 }, visible(text));

/** A card with a list, unless the list is empty. */
function listCard(title, { rows, omitted }, item) {
  const items = rows.map((row) => h("li", {}, item(row)));
  const more = omitted > 0 && h("li", {}, muted(`and ${count(omitted)} more`));
  return rows.length > 0 && card(title, null, h("ul", {}, items, more));
}

export function schemaCards(schema, title, hasSubject) {
  const { id, format, references, subjects, problem } = schema;
  const reference = (row) => [h("code", {}, visible(row.name)), " is ", versionLink(row)];
  return [
    card(
      title,
      [badge(format), id != null && muted(`id ${id}`)],
      problem != null && h("p", { class: "alert warn" }, sentence(visible(problem))),
      schemaText(schema),
    ),
    listCard("References", references, reference),
    listCard(
      `${hasSubject ? "Other subjects" : "Subjects"} with this schema`,
      subjects,
      versionLink,
    ),
  ].filter(Boolean);
}

/** The schema that a record names. */
export function schema({ id = "" }, signal) {
  const cards = h("div", { class: "cards schema" });
  const refresh = async () =>
    patch(cards, schemaCards(await get("schema", { id }, signal), "Text"));
  return [heading(`Schema ${visible(id)}`), poll(signal, refresh, SCHEMAS_PERIOD_MS), cards];
}

/** A line with links to the subjects of a topic. It stays empty if the topic has none. */
export function topicSchemas(topic, signal) {
  const line = h("p", { class: "topic-schemas" });
  const words = (title, own) =>
    own && h("span", {}, muted(title), " ", badge(own.format), " ", subjectLink(own.subject));
  const fill = ({ key, value }) =>
    patch(line, [words("Keys", key), words("Values", value)].filter(Boolean));
  // The topic's own view says why the node doesn't answer.
  get("topic-schemas", { topic }, signal).then(fill, () => {});
  return line;
}

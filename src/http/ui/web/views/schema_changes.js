// The differences between two versions of a subject, and whether each reads what the other wrote.

import { badge, card, h, muted } from "../dom.js";
import { count, plural, sentence, visible } from "../format.js";

const TAGS = { "+": "ins", "-": "del" };

/** A line has a `sign` and a `text`, or it stands for a number of `unchanged` lines. */
function line({ sign, text, unchanged }) {
  if (unchanged) return h("span", { class: "muted" }, `  … ${plural(unchanged, "unchanged line")}`);
  return h(TAGS[sign] ?? "span", {}, `${sign} ${visible(text)}`);
}

function verdict(reader, writer, { rows, omitted }) {
  const reasons = rows.map(({ path, rule, words }) =>
    h(
      "li",
      {},
      path && [h("code", {}, visible(path)), ": "],
      sentence(visible(words)),
      " ",
      muted(rule),
    ),
  );
  const more = omitted > 0 && h("li", {}, muted(`and ${count(omitted)} more`));
  return h(
    "li",
    {},
    rows.length ? badge("no", "bad") : badge("yes", "good"),
    ` Version ${reader} ${rows.length ? "can't" : "can"} read what version ${writer} wrote.`,
    rows.length > 0 && h("ul", {}, reasons, more),
  );
}

export function changeCards({ from, version, lines, backward, forward, problem }) {
  const isSame = lines.rows.every((row) => row.unchanged);
  const verdicts =
    problem == null
      ? h("ul", {}, verdict(version, from, backward), verdict(from, version, forward))
      : h("p", { class: "alert warn" }, sentence(visible(problem)));
  return [
    card(
      `Changes from version ${from} to ${version}`,
      null,
      isSame
        ? h("p", { class: "note" }, "Both versions have the same text.")
        : h("pre", { class: "changes", tabindex: 0 }, lines.rows.map(line)),
      lines.omitted > 0 && h("p", { class: "note" }, `${count(lines.omitted)} more are left out.`),
    ),
    card("Compatibility of the two", null, verdicts),
  ];
}

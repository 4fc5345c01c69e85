// One record in a dialog, with its key, value and headers.

import {
  asHex,
  asJson,
  asNumber,
  asText,
  decode,
  hex,
  isJson,
  isNumber,
  isText,
  utf8,
} from "../bytes.js";
import { openDialog } from "../dialog.js";
import { alertBox, badge, button, h, href, muted, say } from "../dom.js";
import { askRecord, asLine, copy, downloadField, wholeRecord } from "../export.js";
import { count, sentence, size, time, visible } from "../format.js";
import { schemaLink } from "./schema.js";

/** The time zone in which times are shown. */
export const ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;

const FORMATS = { Text: asText, JSON: asJson, Number: asNumber, Hex: asHex };
const FITS = { JSON: isJson, Number: isNumber };

/** A key, a value or a header in one line. */
export function preview(field) {
  if (field?.schema?.json) return [badge(field.schema.format), " ", preview(field.schema.json)];
  if (!field?.size) return [badge(field ? "empty" : "null")];
  const bytes = decode(field);
  const rest = bytes.length < field.size ? "…" : "";
  return isText(field) ? [asText(field), rest] : [badge("hex"), " ", hex(bytes).join(" "), rest];
}

/** Keys that are no text are mostly numbers. */
export const previewKey = (key) =>
  key && isNumber(key) && !isText(key) && !key.schema?.json
    ? [badge("number"), " ", asNumber(key)]
    : preview(key);

/** `tools` gets a function that returns the name of the chosen format. */
function part(title, field, tools) {
  const section = (...children) => h("section", { "aria-label": title }, ...children);
  const bar = (...children) => h("div", { class: "bar" }, h("h3", {}, title), ...children);
  if (!field?.size && !field?.schema) return section(bar(preview(field)));
  const text = h("pre", { tabindex: 0 });
  const { id, format, json, problem } = field.schema ?? {};
  const names = Object.keys(FORMATS).filter((name) => FITS[name]?.(field) ?? true);
  const choices = [...(json ? [format] : []), ...names];
  const buttons = choices.map((choice) => button(choice, () => choose(choice)));
  const note = h("p", { class: "note" });

  function choose(name) {
    for (const each of buttons) each.ariaPressed = each.textContent === name;
    const source = name === format ? json : field;
    text.className = name === format ? "decoded" : name.toLowerCase();
    say(text, (FORMATS[name] ?? asJson)(source));
    const shown = decode(source).length;
    note.hidden = shown === source.size;
    say(note, `This is the first ${size(shown)}. Copy and Download have all of it.`);
  }

  const binary = title === "Key" && isNumber(field) ? "Number" : "Hex";
  choose(format ?? (isJson(field) ? "JSON" : isText(field) ? "Text" : binary));
  return section(
    bar(
      muted(size(field.size), json ? [", ", schemaLink(id)] : ""),
      buttons,
      tools(() => text.className),
    ),
    text,
    note,
    problem &&
      h("p", { class: "note" }, sentence(`it isn't decoded by schema ${id}: ${visible(problem)}`)),
  );
}

function headerTable({ headers, headerCount }) {
  const cells = (header) => header.map((field) => h("td", { class: "name data" }, preview(field)));
  const cut = headers.length < headerCount ? `the first ${headers.length} of ` : "";
  return h(
    "section",
    { "aria-label": "Headers" },
    h(
      "div",
      { class: "bar" },
      h("h3", {}, "Headers"),
      muted(cut, headerCount ? count(headerCount) : "none"),
    ),
    h(
      "table",
      {},
      h(
        "tbody",
        {},
        headers.map((header) => h("tr", {}, cells(header))),
      ),
    ),
  );
}

/** The address that shows a record above those that follow it. */
function linkTo({ topic, partition, offset }, topicId) {
  const record = `${partition}-${offset}`;
  const query = { topic, partition, from: "offset", offset, record, topicId };
  return new URL(href("topic", query), location.href).href;
}

/** Opens the record at a place, and returns its dialog. */
export function openRecord(place, signal) {
  const { topic, partition, offset } = place;
  const [alert, status] = [alertBox(), h("span", { class: "muted", role: "status" })];
  const when = muted("Loading…");
  const dialog = openDialog(`Partition ${partition}, offset ${offset}`, when, alert);
  const attempt = (work) => work().catch((error) => say(alert, sentence(error.message)));
  const whole = async (name) => (await wholeRecord(place, signal))[name];
  const copier = (label, text) =>
    button(label, () => attempt(async () => copy(await text()).then(() => say(status, "Copied."))));

  /** Text and JSON are copied as the record has them, without the page's escapes and indents. */
  const tools = (name) => (format) => [
    copier("Copy", async () => {
      const [field, shown] = [await whole(name), format()];
      if (shown === "hex") return hex(decode(field)).join("");
      if (shown === "decoded") return utf8(field.schema.json, false);
      return shown === "number" ? asNumber(field) : utf8(field, false);
    }),
    button("Download", () =>
      attempt(async () =>
        downloadField(`${topic}-${partition}-${offset}.${name}`, await whole(name)),
      ),
    ),
  ];

  attempt(async () => {
    const record = await askRecord(place, signal).finally(() => say(when, ""));
    say(when, `${time(record.time)} in ${ZONE}`);
    const line = async () => asLine(topic, Number(partition), await wholeRecord(place, signal));
    dialog.append(
      part("Key", record.key, tools("key")),
      part("Value", record.value, tools("value")),
      headerTable(record),
      h(
        "div",
        { class: "bar" },
        status,
        copier("Copy link", () => linkTo(place, record.topicId)),
        copier("Copy as JSON", line),
      ),
    );
  });
  return dialog;
}

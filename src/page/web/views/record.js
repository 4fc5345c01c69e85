// One record in a dialog, with its key, value and headers.

import { get } from "../api.js";
import { asHex, asJson, asText, decode, hex, isJson, isText } from "../bytes.js";
import { alertBox, badge, button, h, muted, say } from "../dom.js";
import { count, sentence, size, time } from "../format.js";

const FORMATS = { Text: asText, JSON: asJson, Hex: asHex };

/** A key, a value or a header in one line. */
export function preview(field) {
  if (!field?.size) return [badge(field ? "empty" : "null")];
  const bytes = decode(field);
  const rest = bytes.length < field.size ? "…" : "";
  return isText(field) ? [asText(field), rest] : [badge("hex"), " ", hex(bytes).join(" "), rest];
}

function part(title, field) {
  const section = (...children) => h("section", { "aria-label": title }, ...children);
  const bar = (...children) => h("div", { class: "bar" }, h("h3", {}, title), ...children);
  if (!field?.size) return section(bar(preview(field)));
  const text = h("pre", { tabindex: 0 });
  const names = Object.keys(FORMATS).filter((name) => name !== "JSON" || isJson(field));
  const buttons = names.map((name) => button(name, () => choose(name)));

  function choose(name) {
    for (const it of buttons) it.ariaPressed = it.textContent === name;
    text.className = name.toLowerCase();
    say(text, FORMATS[name](field));
  }

  choose(isJson(field) ? "JSON" : isText(field) ? "Text" : "Hex");
  const shown = decode(field).length;
  const cut = `This is the first ${size(shown)}. 'hutong consume' prints all of it.`;
  return section(
    bar(muted(size(field.size)), buttons),
    text,
    shown < field.size && h("p", { class: "note" }, cut),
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

export async function openRecord(topic, { partition, offset, time: millis }, signal) {
  const title = `Partition ${partition}, offset ${offset}`;
  const alert = alertBox();
  const close = button("Close", () => dialog.close());
  const head = h("div", { class: "bar" }, h("h2", {}, title, h("br"), muted(time(millis))), close);
  const dialog = h(
    "dialog",
    { class: "card", "aria-label": title, close: () => dialog.remove() },
    head,
    alert,
  );
  document.querySelector("main").append(dialog);
  dialog.showModal();
  try {
    const record = await get("record", { topic, partition, offset }, signal);
    dialog.append(part("Key", record.key), part("Value", record.value), headerTable(record));
  } catch (error) {
    say(alert, sentence(error.message));
  }
}

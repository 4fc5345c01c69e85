// Dialogs: one that shows something, and a form that changes something.

import { change, readOnly } from "./api.js";
import { alertBox, button, field, h, say } from "./dom.js";
import { sentence, visible } from "./format.js";

/** Shows a dialog until it is closed. `below` stands under its title. */
export function openDialog(title, below, ...children) {
  const close = button("Close", () => dialog.close());
  const head = h("div", { class: "bar" }, h("h2", {}, title, below && h("br"), below), close);
  const dialog = h(
    "dialog",
    { class: "card", "aria-label": title, close: () => dialog.remove() },
    head,
    ...children,
  );
  document.querySelector("main").append(dialog);
  dialog.showModal();
  return dialog;
}

export const input = (name, more) =>
  h("input", { name, autocomplete: "off", autocapitalize: "none", ...more });
export const lines = (name, placeholder, text = "") =>
  h("textarea", { name, placeholder, rows: 3, spellcheck: "false" }, text);

/**
 * A button that opens the form for a change. `describe` returns:
 * - `name`, `given`: the change, and its fields that the visitor doesn't fill in
 * - `fields`, `warning`: what the form shows
 * - `confirm`: a name that confirms the change. With `typed`, the visitor must type it
 * - `prepare`: adapts the fields before they are sent
 * - `preview`: returns elements that show what would happen. It comes before the change
 * - `accept`: the button's text after the node has told of an effect that needs a confirmation
 * - `done`: gets the answer. If it returns a text, the dialog stays open and shows that
 */
export function changeButton(title, describe, label = title) {
  const open = () =>
    readOnly
      ? openDialog(title, null, h("p", { class: "note" }, `The page only reads: ${readOnly}.`))
      : openForm(title, describe());
  return button(label, open);
}

function openForm(title, options) {
  const { name, given, fields, warning, confirm, typed, prepare, preview, accept, done } = options;
  const [alert, shown, status] = [alertBox(), h("div"), h("p", { role: "status" })];
  const send = h("button", { class: warning ? "danger" : "primary" });
  let isReady;
  /** Whether the form shows an effect of the change, which the next click accepts. */
  let isWarned;

  function ready(is) {
    isReady = is;
    isWarned = false;
    say(send, is ? title : "Preview");
    if (!is) shown.replaceChildren();
  }

  async function carryOut(filled) {
    if (!isReady) {
      shown.replaceChildren(await preview(filled));
      return ready(true);
    }
    const answer = await change(name, { ...filled, accepted: isWarned ? "true" : "" });
    const text = done?.(answer, filled);
    if (text) say(status, text);
    else dialog.close();
  }

  function fail(error) {
    say(alert, sentence(error.message));
    if (error.status !== 409) return;
    isWarned = true;
    say(send, accept);
  }

  async function submit(event) {
    event.preventDefault();
    if (send.ariaDisabled) return;
    send.ariaDisabled = true;
    for (const element of [alert, status]) say(element, "");
    // A browser would send the line ends of a text area as CRLF.
    const withUnixNewlines = ([key, text]) => [key, text.replaceAll("\r\n", "\n")];
    const entries = [...new FormData(form)].map(withUnixNewlines);
    const filled = { ...given, confirm: confirm ?? "", ...Object.fromEntries(entries) };
    await carryOut(prepare?.(filled) ?? filled).catch(fail);
    send.ariaDisabled = null;
  }

  const form = h(
    "form",
    { class: "change", submit, input: () => ready(!preview) },
    warning && h("p", {}, warning),
    fields ?? [],
    typed && field(`Type ${visible(confirm)} to confirm`, input("confirm", { required: true })),
    shown,
    alert,
    status,
    send,
  );
  ready(!preview);
  const dialog = openDialog(title, null, form);
  form.querySelector("input, textarea, select")?.focus();
}

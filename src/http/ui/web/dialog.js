// Dialogs: one that shows something, and a form that changes something.

import { change, readOnly } from "./api.js";
import { alertBox, button, field, h, say } from "./dom.js";
import { sentence, visible } from "./format.js";
import { loginAgain } from "./views/login.js";

/** A button that appears under a finger takes no tap for so long: it would be a double tap's. */
const ARMING_MS = 500;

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
 * - `preview`: returns the elements `shown` before the change, and the `fields` that confirm them
 * - `pin`: returns more fields. They stay the same for each try, until the form is edited
 * - `accept`: the button's text after the node has told of an effect that needs a confirmation
 * - `insist`: the button's text if the node then tells of a further danger
 * - `done`: gets the answer. If it returns a text, the dialog stays open and shows that
 * - `again`: the text of a button that then makes the same change once more
 */
export function changeButton(title, describe, label = title) {
  const open = () =>
    readOnly
      ? openDialog(title, null, h("p", { class: "note" }, `The web UI only reads: ${readOnly}.`))
      : openForm(title, describe());
  return button(label, open);
}

/** The second click of a double click does nothing, and neither does a key that is held down. */
function ignoreRepeats(event) {
  const isHeld = event.repeat && event.key === "Enter" && !event.target.matches("textarea");
  if (isHeld || (event.detail > 1 && event.target.matches("button"))) {
    event.preventDefault();
    event.stopPropagation();
  }
}

function armLater(button) {
  button.disabled = true;
  setTimeout(() => {
    button.disabled = false;
  }, ARMING_MS);
}

/** What is known of a change that has got no answer, or that the cluster couldn't finish. */
function doubt({ status }, isPinned) {
  if (status && status < 500) return "";
  const cure = isPinned ? " You can try again: it counts only once." : "";
  return ` The change may have been made all the same.${cure}`;
}

/**
 * The form has one button at a time. The first one submits it, so Enter presses it. What the
 * visitor must read first gets a second button, which only its own click or key presses.
 */
function openForm(title, options) {
  const { name, given, fields, warning, confirm, typed, prepare, preview, pin } = options;
  const { accept, insist, done, again } = options;
  const [alert, shown, status] = [alertBox(), h("div"), h("p", { role: "status" })];
  const relogin = h("div");
  const style = warning ? "danger" : "primary";
  const first = h("button", { class: style }, preview ? "Preview" : title);
  let current = first;
  /** Stands for what is filled in now. An edit replaces it, so a late answer confirms nothing. */
  let attempt = {};
  let isBusy = false;

  function show(next) {
    if (next !== current) current.replaceWith(next);
    current = next;
  }

  function startOver() {
    attempt = {};
    shown.replaceChildren();
    show(first);
  }

  /** Shows a second button below `text`. The focus goes to the text, and never to the button. */
  function offer(label, text, step) {
    const next = h("button", { type: "button", class: style, click: () => run(step) }, label);
    next.hidden = !label;
    armLater(next);
    const hasFocus = document.activeElement === current;
    show(next);
    text.tabIndex = -1;
    if (hasFocus) text.focus();
  }

  function filledIn() {
    // A browser would send the line ends of a text area as CRLF.
    const withUnixNewlines = ([key, text]) => [key, text.replaceAll("\r\n", "\n")];
    const entries = [...new FormData(form)].map(withUnixNewlines);
    const filled = { ...given, confirm: confirm ?? "", ...Object.fromEntries(entries) };
    return prepare?.(filled) ?? filled;
  }

  async function showPreview(filled) {
    const own = attempt;
    const seen = await preview(filled);
    if (own !== attempt) return;
    shown.replaceChildren(...seen.shown);
    offer(title, shown, () => carryOut({ ...filled, ...seen.fields }));
  }

  async function carryOut(filled) {
    const own = attempt;
    own.pinned ??= await pin?.(filled);
    let answer;
    try {
      answer = await change(name, { ...filled, ...own.pinned });
    } catch (error) {
      return refuse(error, own, filled);
    }
    const text = done?.(answer, filled);
    if (!text) return dialog.close();
    say(status, text);
    if (own !== attempt) return;
    attempt = {};
    offer(again, status, () => carryOut(filled));
  }

  function offerToGoOn(filled) {
    const [label, key] = filled.accepted && insist ? [insist, "insisted"] : [accept, "accepted"];
    offer(label, alert, () => carryOut({ ...filled, [key]: "true" }));
  }

  function refuse(error, own, filled) {
    if (error.status === 401) throw error;
    say(alert, sentence(error.message) + doubt(error, pin || preview));
    if (own !== attempt) return;
    if (error.status === 409) offerToGoOn(filled);
    // A preview that is refused is out of date.
    else if (error.status < 500 && preview) startOver();
  }

  async function run(step) {
    if (isBusy) return;
    const pressed = current;
    [isBusy, pressed.ariaDisabled] = [true, true];
    for (const element of [alert, status]) say(element, "");
    await step().catch((error) => {
      if (error.status === 401) askForLogin().querySelector("[type=password]").focus();
      else say(alert, sentence(error.message));
    });
    [isBusy, pressed.ariaDisabled] = [false, null];
  }

  function submit(event) {
    event.preventDefault();
    if (current === first) run(() => (preview ? showPreview : carryOut)(filledIn()));
  }

  function askForLogin() {
    if (!relogin.firstChild) relogin.append(loginAgain(loggedIn));
    return relogin;
  }

  function loggedIn() {
    relogin.replaceChildren();
    say(status, "You are logged in again. Send the form when you are ready.");
    status.tabIndex = -1;
    status.focus();
  }

  const form = h(
    "form",
    { class: "change", submit, input: startOver, expired: askForLogin },
    warning && h("p", {}, warning),
    fields ?? [],
    typed && field(`Type ${visible(confirm)} to confirm`, input("confirm", { required: true })),
    shown,
    alert,
    status,
    first,
  );
  for (const type of ["click", "keydown"]) form.addEventListener(type, ignoreRepeats, true);
  const dialog = openDialog(title, null, form, relogin);
  const control = form.querySelector("input, textarea, select");
  if (control) control.focus();
  else armLater(first);
}

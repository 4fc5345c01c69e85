// The form for a user's password, or for a token.

import { known, logIn } from "../api.js";
import { alertBox, field, h, muted, say, select } from "../dom.js";
import { sentence } from "../format.js";

/** Both mechanisms of SCRAM are one choice, since few people know which one their user has. */
const choiceOf = (mechanism) => mechanism.split("-")[0];

/** What the visitor has chosen for the last login. */
let lastChoice;

/** Tries the mechanisms until one takes the login. A broker doesn't tell which one a user has. */
async function logInWith([mechanism, ...others], fields) {
  try {
    await logIn({ ...fields, mechanism });
  } catch (error) {
    if (error.status !== 401 || !others.length) throw error;
    await logInWith(others, fields);
  }
}

/** `above` stands before the fields, and `done` is called after the login. */
function loginForm(mechanisms, style, above, done) {
  const alert = alertBox();
  const user = h("input", {
    name: "user",
    value: known.user,
    autocomplete: "username",
    autocapitalize: "none",
    required: true,
  });
  const secret = h("input", {
    name: "password",
    type: "password",
    autocomplete: "current-password",
    required: true,
  });
  const offered = Object.fromEntries(mechanisms.map((name) => [choiceOf(name), choiceOf(name)]));
  const choice = select({ name: "mechanism", change: adapt }, offered, lastChoice);
  const fields = [field("User", user), field("Password", secret), field("Mechanism", choice)];
  const send = h("button", { class: "primary" }, "Log in");

  function adapt() {
    const takesToken = choice.value === "OAUTHBEARER";
    user.disabled = user.parentNode.hidden = takesToken;
    say(secret.previousSibling, takesToken ? "Token" : "Password");
  }

  async function submit(event) {
    event.preventDefault();
    if (send.ariaDisabled) return;
    send.ariaDisabled = true;
    say(alert, "");
    lastChoice = choice.value;
    const chosen = mechanisms.filter((name) => choiceOf(name) === choice.value);
    const filled = Object.fromEntries(new FormData(event.target));
    await logInWith(chosen, filled).then(done, (error) => say(alert, sentence(error.message)));
    send.ariaDisabled = null;
  }

  adapt();
  return h("form", { class: style, submit }, above, fields, alert, send);
}

export function login(mechanisms) {
  const hint = muted("Use the login of a Kafka client. You see what that user may see.");
  const form = loginForm(mechanisms, "card login", [h("h1", {}, "Log in"), hint]);
  form.querySelector("input:enabled").autofocus = true;
  return [form];
}

/** The login below an open form whose session has ended. */
export function loginAgain(done) {
  const why = "Your session has ended. Log in again, and the form above stays as it is.";
  const note = h("p", { class: "alert warn", role: "alert" }, why);
  return loginForm(known.mechanisms, "change", note, done);
}

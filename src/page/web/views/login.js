// The form for a user's password, or for a token.

import { logIn } from "../api.js";
import { alertBox, field, h, muted, say, select } from "../dom.js";
import { sentence } from "../format.js";

export function login(mechanisms) {
  const alert = alertBox();
  const user = h("input", {
    name: "user",
    autocomplete: "username",
    autocapitalize: "none",
    required: true,
    autofocus: true,
  });
  const secret = h("input", {
    name: "password",
    type: "password",
    autocomplete: "current-password",
    required: true,
  });
  const offered = Object.fromEntries(mechanisms.map((name) => [name, name]));
  const mechanism = select({ name: "mechanism", change: adapt }, offered);
  const fields = [field("User", user), field("Password", secret), field("Mechanism", mechanism)];

  function adapt() {
    const takesToken = mechanism.value === "OAUTHBEARER";
    user.disabled = user.parentNode.hidden = takesToken;
    say(secret.previousSibling, takesToken ? "Token" : "Password");
  }

  function submit(event) {
    event.preventDefault();
    say(alert, "");
    logIn(new FormData(event.target)).catch((error) => {
      // Kafka's error code, in brackets at the end, tells a visitor nothing more.
      say(alert, sentence(error.message.split(" (SASL_")[0]));
    });
  }

  adapt();
  const hint = muted("Use the login of a Kafka client. You see what that user may see.");
  const send = h("button", { class: "primary" }, "Log in");
  return [
    h("form", { class: "card login", submit }, h("h1", {}, "Log in"), hint, fields, alert, send),
  ];
}

// The fields of *Send record* that say how a key and a value are encoded.
//
// Until the topic's schemas are known, these fields are left out. The node then looks for the
// schemas itself, so no early click sends plain text to a topic that has one.

import { get } from "../api.js";
import { input } from "../dialog.js";
import { field, h, say, select } from "../dom.js";
import { sentence, visible } from "../format.js";
import { schemaText } from "./schema.js";

/** The choice that sends a text as it is typed. */
const PLAIN = "none";

/** Shows the schema's text on demand, since a link would leave the form. */
function reminder(place) {
  const body = h("div", {}, "Loading…");
  const toggle = () =>
    get("schema", place).then(
      (schema) => body.replaceChildren(schemaText(schema)),
      (error) => say(body, sentence(error.message)),
    );
  return h("details", { toggle }, h("summary", {}, "Show the schema"), body);
}

function choice(part, { format, subject, version }) {
  const options = {
    [`${version}:${subject}`]: `${format} from JSON: ${visible(subject)}, version ${version}`,
    [PLAIN]: "Plain text, without the schema",
  };
  const list = select({ name: `${part}Schema`, change: adapt }, options);
  const message = input(`${part}Message`, { placeholder: "the schema's first one" });
  const encoded = h(
    "div",
    { class: "encoding" },
    format === "Protobuf" && field("Message type", message),
    reminder({ subject, version }),
  );
  const words = `Consumers that expect ${format} will fail at a ${part} in plain text.`;
  const warning = h("p", { class: "alert warn", hidden: true }, words);

  function adapt() {
    encoded.hidden = list.value === PLAIN;
    warning.hidden = !encoded.hidden;
  }

  return [field(`Encoding of the ${part}`, list), encoded, warning];
}

/** Returns an element for the key and one for the value. Each stays empty without a schema. */
export function encodings(topic) {
  const places = { key: h("div", { class: "encoding" }), value: h("div", { class: "encoding" }) };
  const fill = (answer) => {
    for (const [part, place] of Object.entries(places))
      if (answer[part]) place.append(...choice(part, answer[part]));
  };
  // What goes wrong here is told when the record is sent.
  get("topic-schemas", { topic, thorough: true }).then(fill, () => {});
  return places;
}

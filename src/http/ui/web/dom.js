// Builds elements. Strings only ever become text nodes, so no name or record can become markup.

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(name, value);
    else if (value != null && value !== false) element.setAttribute(name, value);
  }
  element.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return element;
}

/** An HTML element. An attribute whose value is a function listens to the event of that name. */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** Makes `parent` show `children`. Equal nodes are kept, so focus and selection survive. */
export function patch(parent, children) {
  children.forEach((child, at) => {
    const old = parent.childNodes[at];
    if (!old) parent.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) patch(old, [...child.childNodes]);
    else old.replaceWith(child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

/** Sets an element's text only if it differs, since a screen reader announces every change. */
export function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

export const href = (view, query) => `#/${view}${query ? `?${new URLSearchParams(query)}` : ""}`;
export const link = (text, view, query) => h("a", { href: href(view, query) }, text);
export const tab = (text, to, isOpen) =>
  h("a", { href: to, "aria-current": isOpen && "page" }, text);
export const button = (text, click) => h("button", { type: "button", click }, text);
export const badge = (text, mood = "") => h("span", { class: `badge ${mood}` }, text);
export const muted = (...text) => h("span", { class: "muted" }, ...text);
export const alertBox = () => h("p", { class: "alert", role: "alert" });
export const field = (label, control) => h("label", {}, muted(label), control);

/** Returns the name of the open tab among `all`, and the links to all tabs. */
export function tabs(label, all, wanted, view, query) {
  const open = Object.hasOwn(all, wanted) ? wanted : Object.keys(all)[0];
  const to = (name) => tab(name, href(view, { ...query, tab: name }), name === open);
  return [open, h("nav", { class: "tabs", "aria-label": label }, Object.keys(all).map(to))];
}

/** A view's heading, with buttons beside it. */
export const heading = (text, ...tools) =>
  h("div", { class: "heading" }, h("h1", {}, text), h("div", { class: "tools" }, tools));

/** A drop-down list. `options` maps each value to the text that is shown for it. */
export function select(attributes, options, chosen) {
  const option = ([value, text]) => h("option", { value, selected: value === chosen }, text);
  return h("select", attributes, Object.entries(options).map(option));
}

/** A box with a heading. `tools` stand beside the heading. */
export function card(title, tools, ...children) {
  const head = h("div", { class: "bar" }, h("h2", {}, title), tools);
  return h("section", { class: "card", "aria-label": title }, head, ...children);
}

/** A large number with its label. */
export function tile(label, value, below) {
  return h("div", { class: "card tile" }, muted(label), h("strong", {}, value), below);
}

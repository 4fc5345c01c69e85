// Shows the view that the address names, or the login.
//
// A view gets the address's query, and a signal that ends its requests. It returns its elements.

import { address, isSameView } from "./address.js";
import { logOut, poll, servingNode, session } from "./api.js";
import { button, href, muted, say, tab } from "./dom.js";
import { visible } from "./format.js";
import { warnOfOldData } from "./freshness.js";
import { access } from "./views/access.js";
import { clients } from "./views/clients.js";
import { group, groups } from "./views/groups.js";
import { login } from "./views/login.js";
import { nodes } from "./views/nodes.js";
import { overview } from "./views/overview.js";
import { schema } from "./views/schema.js";
import { subject, subjects } from "./views/subjects.js";
import { topic } from "./views/topic.js";
import { topics } from "./views/topics.js";
import { transactions } from "./views/transactions.js";
import { trouble } from "./views/trouble.js";

const SECTIONS = [
  ["Overview", { overview }],
  ["Topics", { topics, topic }],
  ["Schemas", { subjects, subject, schema }],
  ["Consumers", { groups, group }],
  ["Transactions", { transactions }],
  ["Clients", { clients }],
  ["Access", { access }],
  ["Nodes", { nodes }],
];
const VIEWS = new Map(SECTIONS.flatMap(([, views]) => Object.entries(views)));

const main = document.querySelector("main");
const sections = document.querySelector("#sections");
const server = document.querySelector("#server");
const account = document.querySelector("#account");
const troubles = document.querySelector("#trouble");
let shown = new AbortController();
let watched = new AbortController();
let isAdmitted = false;

function show(view) {
  shown.abort();
  shown = new AbortController();
  main.replaceChildren(...view(shown.signal));
  document.title = [main.querySelector("h1")?.textContent, "Hutong"].filter(Boolean).join(" · ");
  (main.querySelector("[autofocus]") ?? main).focus({ preventScroll: true });
}

function route() {
  if (!isAdmitted) return;
  const { view, query } = address();
  const name = VIEWS.has(view) ? view : "overview";
  sections.replaceChildren(
    ...SECTIONS.map(([title, views]) => tab(title, href(Object.keys(views)[0]), name in views)),
  );
  show((signal) => VIEWS.get(name)(query, signal));
}

async function enter() {
  const { mechanisms, user, node } = await session();
  say(server, `Served by node ${node}`);
  isAdmitted = user != null;
  if (!isAdmitted) return show(() => login(mechanisms));
  if (mechanisms.length) account.replaceChildren(muted(visible(user)), button("Log out", logOut));
  watched = new AbortController();
  troubles.replaceChildren(...trouble(watched.signal));
  route();
}

function begin() {
  isAdmitted = false;
  watched.abort();
  for (const element of [sections, account, troubles]) element.replaceChildren();
  show((signal) => [poll(signal, enter)]);
}

// The view opens and closes a record by itself, and keeps its list meanwhile.
addEventListener("hashchange", ({ oldURL, newURL }) => isSameView(oldURL, newURL) || route());
addEventListener("session", begin);
warnOfOldData(document.querySelector("#old"), servingNode);
begin();

// Shows the view that the address names, or the login.
//
// A view gets the address's query, and a signal that ends its requests. It returns its elements.

import { logOut, poll, session } from "./api.js";
import { button, href, muted, tab } from "./dom.js";
import { visible } from "./format.js";
import { access } from "./views/access.js";
import { clients } from "./views/clients.js";
import { group, groups } from "./views/groups.js";
import { login } from "./views/login.js";
import { nodes } from "./views/nodes.js";
import { overview } from "./views/overview.js";
import { topic } from "./views/topic.js";
import { topics } from "./views/topics.js";
import { transactions } from "./views/transactions.js";
import { trouble } from "./views/trouble.js";

const SECTIONS = [
  ["Overview", { overview }],
  ["Topics", { topics, topic }],
  ["Consumers", { groups, group }],
  ["Transactions", { transactions }],
  ["Clients", { clients }],
  ["Access", { access }],
  ["Nodes", { nodes }],
];
const VIEWS = new Map(SECTIONS.flatMap(([, views]) => Object.entries(views)));

const main = document.querySelector("main");
const sections = document.querySelector("#sections");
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
  const [path, query] = location.hash.slice(2).split("?");
  const name = VIEWS.has(path) ? path : "overview";
  sections.replaceChildren(
    ...SECTIONS.map(([title, views]) => tab(title, href(Object.keys(views)[0]), name in views)),
  );
  show((signal) => VIEWS.get(name)(Object.fromEntries(new URLSearchParams(query)), signal));
}

async function enter() {
  const { mechanisms, user } = await session();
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

addEventListener("hashchange", route);
addEventListener("session", begin);
begin();

// Asks the node, once or again and again.

import { alertBox, say } from "./dom.js";
import { sentence } from "./format.js";
import { watchAge } from "./freshness.js";

const TOKEN = "hutong-session";
const PERIOD_MS = 1000;
/** After slow answers the pause is this much longer, so that a large cluster isn't kept busy. */
const REST_FACTOR = 4;
/** After this time without an answer, the outcome of a change counts as unknown. */
const CHANGE_MS = 60_000;

/** The node that serves the page, its mechanisms and the visitor, as it has last told them. */
export const known = { node: null, mechanisms: [], user: null };

/** The subject of a sentence about the node that serves the page. */
export const servingNode = () =>
  known.node == null
    ? "the node that serves this page"
    : `node ${known.node}, which serves this page,`;

const token = () => sessionStorage.getItem(TOKEN) ?? "none";
const openForm = () => document.querySelector("dialog[open] form.change");

/** Asks for a login. An open form does that itself, so that what was typed into it stays. */
function endSession() {
  const form = openForm();
  if (form) form.dispatchEvent(new Event("expired"));
  else dispatchEvent(new Event("session"));
}

/** Returns the answer. An error has a `status`, unless no whole answer has come. */
async function send(path, options) {
  const used = token();
  const unanswered = () => {
    throw new Error(`${servingNode()} doesn't answer`);
  };
  const headers = { "Hutong-Session": used };
  const response = await fetch(`api/${path}`, { ...options, headers }).catch(unanswered);
  const text = await response.text().catch(unanswered);
  if (response.ok) return JSON.parse(text);
  // The refusal of an old session may arrive after a new login.
  if (response.status === 401 && path !== "session" && used === token()) endSession();
  throw Object.assign(new Error(text), { status: response.status });
}

function post(path, fields) {
  const signal = AbortSignal.timeout(CHANGE_MS);
  return send(path, { method: "POST", body: new URLSearchParams(fields), signal });
}

export const get = (name, query, signal) =>
  send(`${name}?${new URLSearchParams(query)}`, { signal });
export const change = (name, fields) => post(`change/${name}`, fields);

/** Why nothing can be changed, or null. */
export let readOnly = null;

export async function session() {
  const answer = await send("session");
  const { node, mechanisms, user } = answer;
  Object.assign(known, { node, mechanisms, user: user ?? known.user });
  readOnly = answer.readOnly;
  return answer;
}

/** Logs in. The page begins anew, unless the same user has a form open. */
export async function logIn(fields) {
  const former = known.user;
  sessionStorage.setItem(TOKEN, (await post("session", fields)).token);
  if (!openForm() || (await session()).user !== former) dispatchEvent(new Event("session"));
}

export async function logOut() {
  // A node that doesn't hear of it forgets the session by itself.
  await send("session", { method: "DELETE" }).catch(() => {});
  sessionStorage.removeItem(TOKEN);
  location.reload();
}

export const sleep = (millis) => new Promise((wake) => setTimeout(wake, millis));

/**
 * Repeats `step` while the page is visible, until `signal` ends it. Returns an element that shows
 * the step's error, or the problem that the step returns.
 */
export function poll(signal, step, periodMs = PERIOD_MS) {
  const [alert, age] = [alertBox(), watchAge(signal)];
  async function repeat() {
    let tookBefore = 0;
    while (!signal.aborted) {
      const began = performance.now();
      let isAnswered = !document.hidden;
      try {
        if (isAnswered) say(alert, sentence(await step()));
      } catch (error) {
        isAnswered = false;
        say(alert, sentence(error.message));
        if (error.status) age.refuse();
        // Each further try would be a line in the audit log.
        if (error.status === 403) return;
      }
      const took = performance.now() - began;
      // One slow answer mostly means that a node has just failed, and the next one tells which.
      const usual = Math.min(took, tookBefore);
      const rest = Math.min(30_000, Math.max(periodMs - took, usual * REST_FACTOR));
      tookBefore = took;
      if (isAnswered) age.renew(rest + took);
      await sleep(rest);
    }
  }
  repeat();
  return alert;
}

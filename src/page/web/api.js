// Asks the node, once or again and again.

import { alertBox, say } from "./dom.js";
import { sentence } from "./format.js";

const TOKEN = "hutong-session";
const PERIOD_MS = 1000;
/** After a slow answer the pause is this much longer, so that a large cluster isn't kept busy. */
const REST_FACTOR = 4;

async function send(path, options) {
  const headers = { "Hutong-Session": sessionStorage.getItem(TOKEN) ?? "none" };
  const response = await fetch(`api/${path}`, { ...options, headers }).catch(() => {
    throw new Error("the node doesn't answer");
  });
  if (response.ok) return response.json();
  if (response.status === 401 && path !== "session") dispatchEvent(new Event("session"));
  throw Object.assign(new Error(await response.text()), { status: response.status });
}

export const get = (name, query, signal) =>
  send(`${name}?${new URLSearchParams(query)}`, { signal });
export const change = (name, fields) =>
  send(`change/${name}`, { method: "POST", body: new URLSearchParams(fields) });

/** Why nothing can be changed, or null. */
export let readOnly = null;

export async function session() {
  const answer = await send("session");
  readOnly = answer.readOnly;
  return answer;
}

export async function logIn(fields) {
  const { token } = await send("session", { method: "POST", body: new URLSearchParams(fields) });
  sessionStorage.setItem(TOKEN, token);
  dispatchEvent(new Event("session"));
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
  const alert = alertBox();
  async function repeat() {
    while (!signal.aborted) {
      const began = performance.now();
      try {
        if (!document.hidden) say(alert, sentence(await step()));
      } catch (error) {
        say(alert, sentence(error.message));
        // Each further try would be a line in the audit log.
        if (error.status === 403) return;
      }
      const took = performance.now() - began;
      await sleep(Math.min(30_000, Math.max(periodMs - took, took * REST_FACTOR)));
    }
  }
  repeat();
  return alert;
}

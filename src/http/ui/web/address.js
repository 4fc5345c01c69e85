// The address of the page, and the browser's history. An address names a view and has its query.
//
// A record that is open above a view is part of the address too, so Back closes it.

import { href } from "./dom.js";

/** The address of a closed record's entry in the history, while that entry is the current one. */
let spare = null;

export function address(url = location.href) {
  const [view, query] = new URL(url).hash.slice(2).split("?");
  return { view, query: Object.fromEntries(new URLSearchParams(query)) };
}

export const withoutRecord = ({ record, topicId, ...query }) => query;

/** Whether two addresses differ in no more than the open record. */
export function isSameView(...urls) {
  const [left, right] = urls
    .map(address)
    .map(({ view, query }) => href(view, withoutRecord(query)));
  return left === right;
}

/** Changes the query of a view that shows the change by itself. Back returns to the old query. */
export function goTo(query) {
  const to = href(address().view, query);
  if (to === location.hash) return;
  history[spare ? "replaceState" : "pushState"](null, "", to);
  spare = null;
}

/** Takes a record out of the address, after the visitor has closed it. */
export function leaveRecord() {
  const { view, query } = address();
  // `history.back` would take effect later, and could undo the visitor's next step.
  spare = href(view, withoutRecord(query));
  history.replaceState({ isSpare: true }, "", spare);
}

// A closed record's entry mostly repeats the one before it, so Back goes on beyond that one.
addEventListener("popstate", ({ state }) => {
  if (spare === location.hash) history.back();
  spare = state?.isSpare ? location.hash : null;
});

// Knows the age of all that is shown, and warns when some of it is old.

import { say } from "./dom.js";
import { sentence, time } from "./format.js";

/** How much later than usual an answer may come. */
const LATE_MS = 4000;
/** An answer of this age is old, even if the cluster is always that slow. */
const OLD_MS = 20_000;
const PROBE_MS = 3000;
const TICK_MS = 1000;

/** For each running poll: when its last answer came, and when that answer counts as old. */
const polls = new Set();

/** Watches the age of what a poll shows, until `signal` ends that poll. */
export function watchAge(signal) {
  const poll = { answeredAt: null, oldAt: Date.now() + LATE_MS };
  if (!signal.aborted) polls.add(poll);
  signal.addEventListener("abort", () => polls.delete(poll));
  return {
    /** The next answer should come in `usualMs`. */
    renew(usualMs) {
      poll.answeredAt = Date.now();
      poll.oldAt = poll.answeredAt + Math.min(usualMs + LATE_MS, OLD_MS);
    },
    /** A poll that has only been refused shows nothing that could get old. */
    refuse() {
      if (poll.answeredAt == null) poll.oldAt = Infinity;
    },
  };
}

/** A node sends its files without asking its cluster. So this tells which of the two hangs. */
const isNodeThere = () =>
  fetch("icon.svg", { cache: "no-store", signal: AbortSignal.timeout(PROBE_MS) }).then(
    (response) => response.ok,
    () => false,
  );

function warning(late, isSilent, node) {
  const times = late.map((poll) => poll.answeredAt).filter((at) => at != null);
  const since = times.length ? time(Math.min(...times)).slice(0, 19) : null;
  if (!isSilent)
    return since
      ? `Some of what is shown is from ${since}. ${sentence(`${node} has sent nothing newer`)}`
      : "";
  const cure = "Check the network, or open the web UI of another node.";
  const old = since ? `What is shown is from ${since}. ` : "";
  return `${old}${sentence(`${node} doesn't answer`)} ${cure}`;
}

/** Keeps the warning in `element` up to date. `servingNode` returns words for the page's node. */
export function warnOfOldData(element, servingNode) {
  let [isSilent, isProbing] = [false, false];

  async function probe() {
    isProbing = true;
    isSilent = !(await isNodeThere());
    isProbing = false;
  }

  setInterval(() => {
    if (document.hidden) return;
    const late = [...polls].filter((poll) => poll.oldAt < Date.now());
    if (late.length === 0) isSilent = false;
    else if (!isProbing) probe();
    const text = warning(late, isSilent, servingNode());
    say(element, text);
    document.body.classList.toggle("old", text !== "");
    document.body.classList.toggle("silent", isSilent);
  }, TICK_MS);
}

// What happens to the jobs of a share group: its unfinished jobs, dead letters and settings.

import { get, poll } from "../api.js";
import { changeButton } from "../dialog.js";
import { badge, button, h, link, muted, patch } from "../dom.js";
import { count, plural, sentence, time, UNKNOWN, visible } from "../format.js";
import { Table } from "../table.js";
import { preview, previewKey } from "./record.js";
import { topicLink } from "./topics.js";

const SETTINGS_PERIOD_MS = 5000;
const MOODS = { locked: "good", dying: "bad" };

/** An amount that may only be an upper bound. */
export const upTo = (isBound, text) => (isBound ? `up to ${text}` : text);

/** A link that opens the record of a job or of a letter. */
const recordLink = (text, { topic, partition, offset }) =>
  link(text, "topic", {
    topic,
    partition,
    from: "offset",
    offset,
    record: `${partition}-${offset}`,
  });

function record(row) {
  if (!row.record) return UNKNOWN;
  const { key, value } = row.record;
  return recordLink([key && [previewKey(key), ": "], preview(value)], row);
}

const place = ({ topic, partition }) => [topicLink(topic), muted(` partition ${partition}`)];

function state({ state, deliveries }) {
  return badge(state, MOODS[state] ?? (deliveries > 0 ? "warn" : ""));
}

const JOBS = {
  title: "Unfinished jobs",
  empty: "There are no unfinished jobs.",
  columns: [
    { title: "Job", cell: (row) => sentence(visible(row.words)), style: "name" },
    { title: "Record", cell: record, style: "name data" },
    { title: "Topic", cell: place, style: "name" },
    { title: "State", cell: state },
    {
      title: "Deliveries",
      cell: (row) => `${row.deliveries} of ${row.deliveriesMax}`,
      style: "number wide",
    },
    {
      title: "Next try",
      cell: ({ nextTry }) => (nextTry == null ? UNKNOWN : time(nextTry).slice(0, -4)),
      style: "wide",
    },
  ],
};

const SETTINGS = {
  title: "Settings",
  empty: "The share group has no settings.",
  columns: [
    { title: "Setting", cell: (row) => row.name, style: "name" },
    {
      title: "Value",
      cell: (row) => [h("span", {}, visible(row.value)), row.isSet && badge("set", "good")],
      style: "name",
    },
  ],
};

/** A table whose rows are stacked on a phone, with a line below it. */
function stacked(options) {
  const [table, below] = [new Table(options), h("div", { class: "bar", hidden: true })];
  table.element.classList.add("stacked");
  table.element.append(below);
  const show = (answer, parts) => {
    table.show(answer);
    patch(below, parts.filter(Boolean));
    below.hidden = !below.firstChild;
  };
  return { element: table.element, show };
}

/** The warnings that hold for all jobs. */
function warnings({ isPaused, obstacles, silent }) {
  const line = (mood, text) => h("p", { class: `alert ${mood}` }, sentence(text));
  return [
    isPaused && line("warn", "the queue is paused: set hutong.paused=false to let it go on"),
    ...obstacles.map((cure) =>
      line("bad", `the queue can't write its dead letters: ${visible(cure)}`),
    ),
    silent > 0 &&
      line("warn", `the jobs of ${plural(silent, "partition")} are missing: no leader answers`),
  ].filter(Boolean);
}

/** The warnings, and the first jobs. With a `partition`, its jobs from the offset `from` on. */
function jobs({ group, topic, partition, from }, signal) {
  const only = partition == null ? {} : { topic, partition, from: from ?? 0 };
  const [table, above] = [stacked(JOBS), h("div", { hidden: true })];
  const alert = poll(signal, async () => {
    const answer = await get("jobs", { group, ...only }, signal);
    const last = answer.rows.at(-1);
    const later = last && { group, ...only, from: last.offset + 1 };
    const note = only.topic
      ? `These are the jobs of partition ${partition} from offset ${only.from} on.`
      : answer.hasMore &&
        "There are more jobs. A partition's number above leads to all of its jobs.";
    table.show(answer, [
      note && muted(note),
      only.topic && link("All partitions", "group", { group }),
      only.topic && answer.hasMore && later && link("Later jobs", "group", later),
    ]);
    patch(above, warnings(answer));
    above.hidden = !above.firstChild;
  });
  return [above, h("div", {}, alert, table.element)];
}

/** Says what a request has sent back. */
function told({ sent, failed, isCutShort, problems }) {
  const isIdle = sent + failed === 0 && !isCutShort;
  return [
    isIdle ? "nothing was left to send" : `${plural(sent, "dead letter")} sent back`,
    failed > 0 && `${count(failed)} couldn't be sent`,
    ...problems.map(visible),
    isCutShort && "there was no time for the rest: send all again",
  ]
    .filter(Boolean)
    .map(sentence)
    .join(" ");
}

/** The form that sends `letters` back. They are fixed when it opens, so later ones aren't sent. */
const resend = (group, letters, what) => ({
  name: "resend-letters",
  given: { group, letters: JSON.stringify(letters) },
  warning: `${what} Every consumer group or share group of the job's topic gets it again.`,
  done: told,
});

/** The dead letters that weren't sent back, with buttons that send them. */
function letters(group, signal) {
  let [shown, from] = [{ count: 0, topics: [] }, {}];
  const all = changeButton("Send all again", () => {
    const amount = upTo(shown.isBound, plural(shown.count, "dead letter"));
    return resend(group, shown.topics, `This sends ${amount} back.`);
  });
  all.hidden = true;

  function one({ topic, partition, offset, words }) {
    const { name, id } = shown.topics.find(({ name }) => name === topic);
    const letter = { name, id, only: [partition, offset] };
    const what = `${sentence(visible(words))} This sends it back.`;
    const send = changeButton("Send again", () => resend(group, [letter], what));
    // An equal button would be kept for the next letter in this row, and send the wrong one.
    send.dataset.letter = `${id} ${partition} ${offset}`;
    return h("div", { class: "tools" }, send);
  }

  const table = stacked({
    title: "Dead letters",
    empty: "No dead letter waits to be sent back.",
    tools: all,
    columns: [
      { title: "Job", cell: (row) => sentence(visible(row.words)), style: "name" },
      { title: "Letter", cell: record, style: "name data" },
      { title: "Died", cell: (row) => time(row.died).slice(0, -4) },
      { title: "Action", cell: one },
    ],
  });
  const turn = (text, to) =>
    button(text, () => {
      from = to();
    });
  const [first, later] = [
    turn("First letters", () => ({})),
    turn("Later letters", () => shown.next),
  ];
  const pager = h("div", { class: "bar", hidden: true }, muted(), first, later);
  table.element.append(pager);

  const alert = poll(signal, async () => {
    shown = await get("letters", { group, ...from }, signal);
    const { topics, isBound, next } = shown;
    const links = topics.flatMap(({ name }) => [", ", topicLink(name)]).slice(1);
    const amount = sentence(`${upTo(isBound, plural(shown.count, "letter"))} not sent back`);
    const hidden =
      shown.hidesSome && "to see all letters, you need the right DESCRIBE on their topics";
    const empty =
      hidden || (shown.count > 0 && "no letter is listed here: that needs the right READ on them");
    table.show({ ...shown, empty }, [
      topics.length > 0 && muted(amount, " ", sentence(hidden || ""), " All letters: ", links),
    ]);
    all.hidden = shown.count === 0;
    [first.hidden, later.hidden] = [!from?.topic, !next];
    pager.hidden = first.hidden && later.hidden;
  });
  return h("div", {}, alert, table.element);
}

function settings(group, signal) {
  const table = new Table(SETTINGS);
  const step = async () => table.show(await get("queue", { group }, signal));
  return h("div", {}, poll(signal, step, SETTINGS_PERIOD_MS), table.element);
}

/** The parts that only a share group's view has. */
export function queueParts(query, signal) {
  const [warnings, unfinished] = jobs(query, signal);
  const { group } = query;
  return {
    warnings,
    lists: [unfinished, letters(group, signal)],
    settings: settings(group, signal),
  };
}

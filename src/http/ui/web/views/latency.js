// The time that produce requests spend in each stage, as pictures that move with each sample.

import { bucketEnd, heatmap } from "../charts.js";
import { card, h, muted, patch, say, select } from "../dom.js";
import { duration } from "../format.js";
import { remember, sum } from "../history.js";

const STAGES = {
  queue: "until it is in the journal",
  flush: "then on this disk",
  commit: "then on a majority",
  total: "until its answer is ready",
};

function add(histograms) {
  const total = [];
  for (const counts of histograms) {
    for (const [at, count] of counts.entries()) total[at] = (total[at] ?? 0) + count;
  }
  return total;
}

/** The duration that this share of all requests stayed within. */
export function percentile(counts, share) {
  let left = share * sum(counts, (count) => count);
  for (const [bucket, count] of counts.entries()) {
    left -= count;
    if (count > 0 && left <= 0) return bucketEnd(bucket);
  }
  return null;
}

function panel({ stage, columns, total }, decades) {
  const figures = Object.entries({ p50: 0.5, p99: 0.99, max: 1 }).map(([name, share]) =>
    h(
      "div",
      {},
      h("dt", { class: "muted" }, name),
      h("dd", {}, duration(percentile(total, share))),
    ),
  );
  const caption = h("figcaption", {}, h("b", {}, stage), " ", muted(STAGES[stage]));
  return h("figure", { class: stage }, caption, heatmap(columns, decades), h("dl", {}, figures));
}

export function latency() {
  const samples = [];
  const panels = h("div", { class: "stages" });
  const note = h("p", { class: "note" });
  const node = select({ "aria-label": "Node", change: draw }, { "": "All nodes" });

  function draw() {
    const isChosen = (row) => row.stages && ["", String(row.node)].includes(node.value);
    const stages = Object.keys(STAGES).map((stage) => {
      const columns = samples.map((rows) =>
        add(rows.filter(isChosen).map((row) => row.stages[stage])),
      );
      return { stage, columns, total: add(columns) };
    });
    // All stages share one scale, so that they can be compared.
    const longest = Math.max(...stages.map(({ total }) => percentile(total, 1)));
    const decades = Math.max(4, Math.ceil(Math.log10(longest)));
    patch(
      panels,
      stages.map((stage) => panel(stage, decades)),
    );
    const legend = "Produce requests, the newest at the right. Stronger colour means more of them.";
    say(note, longest > 0 ? legend : "The pictures fill as records are produced.");
  }

  function show({ rows, mayDescribe }) {
    panels.hidden = node.hidden = !mayDescribe;
    if (!mayDescribe)
      return say(note, "Latencies, traffic and sizes need the right DESCRIBE on the cluster.");
    const options = rows.map((row) => h("option", { value: row.node }, `Node ${row.node}`));
    patch(node, [node.firstChild.cloneNode(true), ...options]);
    remember(samples, rows);
    draw();
  }

  return { element: card("Latency by stage", node, panels, note), show };
}

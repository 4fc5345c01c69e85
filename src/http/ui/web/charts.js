// Draws samples, with the newest at the right. The style sheet has the colours.

import { h, svg } from "./dom.js";
import { duration } from "./format.js";
import { SAMPLES } from "./history.js";

const SHADES = 5;

/** Where a bucket of durations ends, in microseconds. */
export const bucketEnd = (bucket) => 2 ** (bucket / 4);

function picture(kind, width, height, paths) {
  const box = { viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none" };
  return svg("svg", { class: kind, "aria-hidden": true, ...box }, paths);
}

/** A small line from zero to the largest sample. */
export function sparkline(samples) {
  const known = samples.filter((sample) => sample != null);
  const [top, width] = [Math.max(1, ...known), Math.max(0, known.length - 1)];
  const points = known.map((sample, at) => `${at},${(19 - (18 * sample) / top).toFixed(1)}`);
  const line = svg("polyline", { points: points.join(" ") });
  const area = svg("polygon", { points: ["0,20", ...points, `${width},20`].join(" ") });
  return picture("sparkline", width, 20, [area, line]);
}

/** A column for each sample and a row for each bucket, from 1 µs up to 10^`decades` µs. */
export function heatmap(columns, decades) {
  const height = 4 * Math.log2(10) * decades;
  const shades = Array(SHADES).fill("");
  columns.forEach((counts, at) => {
    const [x, most] = [SAMPLES - columns.length + at, Math.max(...counts)];
    counts.forEach((count, bucket) => {
      // Rounding up keeps a single slow request visible beside a million quick ones.
      const shade = Math.ceil(SHADES * Math.sqrt(count / most)) - 1;
      if (count > 0) shades[shade] += `M${x} ${(height - bucket).toFixed(2)}h1v1h-1z`;
    });
  });
  const steps = Array.from({ length: decades + 1 }, (_, step) => step);
  const grid = steps.map((step) => `M0 ${(step * height) / decades}H${SAMPLES}`).join("");
  const labels = steps.map((step) => h("span", {}, duration(10 ** step).replace(".0", "")));
  const paths = shades.map((d, shade) => svg("path", { d, opacity: (shade + 1) / SHADES }));
  return h(
    "div",
    { class: "heatmap" },
    h("div", { class: "axis muted", "aria-hidden": true }, labels),
    picture("cells", SAMPLES, height, [svg("path", { class: "grid", d: grid }), ...paths]),
  );
}

// Turns numbers, times and other people's text into what is shown.

export const UNKNOWN = "–";

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

function scaled(value, step, units) {
  if (value == null) return UNKNOWN;
  let unit = 0;
  for (; value >= 999.5 && unit < units.length - 1; unit++) value /= step;
  return `${value.toFixed(unit > 0 && value < 100 ? 1 : 0)} ${units[unit]}`;
}

export const count = (value) => (value == null ? UNKNOWN : whole.format(value));
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
export const size = (bytes) => scaled(bytes, 1024, ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]);
export const speed = (bytes) => (bytes == null ? UNKNOWN : `${size(bytes)}/s`);
export const duration = (micros) => scaled(micros, 1000, ["µs", "ms", "s"]);
export const sentence = (text) =>
  text ? `${text[0].toUpperCase()}${text.slice(1).trimEnd()}.`.replace(/([.?])\.$/, "$1") : "";

/** An age in the largest unit of which it has two. An empty queue has the age 0. */
export function age(millis) {
  if (!millis) return UNKNOWN;
  const units = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000 });
  const [unit, step] = units.find(([, step]) => millis >= 2 * step) ?? ["s", 1000];
  return `${count(millis / step)} ${unit}`;
}

/** A timestamp in the browser's time zone. Producers may send any number. */
export function time(millis) {
  const local = new Date(millis - new Date(millis).getTimezoneOffset() * 60_000);
  if (millis < 0 || Number.isNaN(local.getTime())) return String(millis);
  return local.toISOString().replace("T", " ").slice(0, -1);
}

/** Spells out the characters that are invisible, or would reorder the text around them. */
export function visible(text) {
  const spelled = (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(/(?![\n\t]|\r\n)[\p{Cc}\p{Bidi_Control}\u200b\ufeff]/gu, spelled);
}

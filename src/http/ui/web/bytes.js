// Shows the bytes of a key or a value as text, JSON, a number or hex.

import { visible } from "./format.js";

/** Deeper JSON isn't indented further, or 64 KiB of brackets would become gigabytes of spaces. */
const INDENT_MAX = 16;

export const decode = (field) => Uint8Array.from(atob(field.base64), (char) => char.charCodeAt(0));
export const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0"));

export function utf8(field, fatal) {
  const bytes = decode(field);
  // A field that was cut may end within a character.
  const stream = bytes.length < field.size;
  return new TextDecoder("utf-8", { fatal, ignoreBOM: true }).decode(bytes, { stream });
}

export function isText(field) {
  try {
    return !/(?![\n\r\t])\p{Cc}/u.test(utf8(field, true));
  } catch {
    return false;
  }
}

/** Of a field that was cut, only the beginning can tell. */
export function isJson(field) {
  try {
    const text = utf8(field, true);
    if (decode(field).length < field.size) return /^\s*(\[\s*)*\{\s*"/.test(text);
    return typeof JSON.parse(text) === "object";
  } catch {
    return false;
  }
}

export const asText = (field) => visible(utf8(field, false));

/** Whether it has the size of a number that Java's serializers write. */
export const isNumber = (field) => [2, 4, 8].includes(field.size);

export function asNumber(field) {
  const unsigned = BigInt(`0x${hex(decode(field)).join("")}`);
  return String(BigInt.asIntN(8 * field.size, unsigned));
}

/** Indents JSON without parsing its values, which would round large numbers. */
export function asJson(field) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.max(0, Math.min(depth, INDENT_MAX)))}`;
  return asText(field).replace(/"(?:[^"\\]|\\.)*"?|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + line();
    }
    if (token === "}" || token === "]") {
      depth--;
      return line() + token;
    }
    return token === "," ? `,${line()}` : token === ":" ? ": " : token.trim();
  });
}

export function asHex(field) {
  const bytes = decode(field);
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = bytes.subarray(at, at + 16);
    const letters = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hex(row).join(" ").padEnd(47)}  ${letters}`);
  }
  return lines.join("\n");
}

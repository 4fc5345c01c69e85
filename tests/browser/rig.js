// Starts nodes, commands and the browser, and leaves none of them behind.

import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { chromium } from "playwright-core";

const { HUTONG_BIN, CHROMIUM } = process.env;
const children = [];
export const scratch = mkdtempSync(join(tmpdir(), "hutong-browser-"));

export function stopAll() {
  for (const child of children) child.kill("SIGKILL");
}

process.on("exit", () => {
  stopAll();
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
});

function start(words, stdio) {
  children.push(spawn(HUTONG_BIN, words, { cwd: scratch, stdio }));
  return children.at(-1);
}

/** Starts a node, and waits until it is ready. */
export async function serve(flags) {
  const line = `serve --no-pin --data-dir ${children.length} --page 127.0.0.1:0 ${flags}`;
  const child = start(line.split(" "), ["ignore", "ignore", "pipe"]);
  let said = "";
  await new Promise((ready, fail) => {
    child.on("close", () => fail(new Error(said)));
    child.stderr.on("data", (more) => {
      said += more;
      if (/hutong ready:.*\n/.test(said)) ready();
    });
  });
  const bootstrap = said.match(/hutong ready:.* at ([\d.]+:\d+)/)[1];
  const words = (line) => [...line.split(" "), "--bootstrap", bootstrap];
  return {
    url: said.match(/page at (\S+)/)[1],
    run: (line, input) =>
      execFileSync(HUTONG_BIN, words(line), { cwd: scratch, input, stdio: "pipe" }),
    start: (line) => start(words(line), ["pipe", "ignore", "inherit"]),
    kill: () => child.kill("SIGKILL"),
  };
}

/** Runs a command that needs no node. */
export const local = (line) => execFileSync(HUTONG_BIN, line.split(" "), { cwd: scratch });
export const launch = () => chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu"] });
export const times = (length, make) => Array.from({ length }, (_, number) => make(number));
export const jsonLines = (records) => records.map((it) => `${JSON.stringify(it)}\n`).join("");

// Starts nodes, commands and the browser, and leaves none of them behind.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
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

export async function freeAddress() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  server.close();
  return `127.0.0.1:${port}`;
}

function start([program, ...words], stdio) {
  children.push(spawn(program, words, { cwd: scratch, stdio }));
  return children.at(-1);
}

/** Starts a node, and waits until it is ready. `wrapper` is a command that runs it. */
export async function serve(flags, wrapper = []) {
  const line = `serve --no-pin --data-dir data/${children.length} --page 127.0.0.1:0 ${flags}`;
  const child = start([...wrapper, HUTONG_BIN, ...line.split(" ")], ["ignore", "ignore", "pipe"]);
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
    url: said.match(/web UI at (\S+)/)[1],
    run: (line, input) =>
      execFileSync(HUTONG_BIN, words(line), { cwd: scratch, input, stdio: "pipe" }),
    start: (line) => start([HUTONG_BIN, ...words(line)], ["pipe", "ignore", "inherit"]),
    kcat: (line) =>
      start(["kcat", "-b", bootstrap, ...line.split(" ")], ["pipe", "ignore", "ignore"]),
    kill: () => child.kill("SIGKILL"),
    signal: (name) => child.kill(name),
  };
}

/** Runs a command that needs no node. */
export const local = (line) => execFileSync(HUTONG_BIN, line.split(" "), { cwd: scratch });
export const launch = () => chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu"] });
export const times = (length, make) => Array.from({ length }, (_, number) => make(number));
export const jsonLines = (records) => records.map((it) => `${JSON.stringify(it)}\n`).join("");

// Decides how long a read is tried again, so that it outlasts a change of leader.

import { sleep } from "./api.js";

const PATIENCE_MS = 10_000;
/** One try can take all of that time, if it meets a leader that hangs. */
const TRIES_MIN = 3;

export const pause = () => sleep(250);

/** Whether another try of a request may work. */
export const mayPass = ({ status }) => status == null || status >= 500;

export class Patience {
  #millis;
  #since = null;
  #tries = 0;

  constructor(millis = PATIENCE_MS) {
    this.#millis = millis;
  }

  /** Notes a failure, and returns whether another try is worth it. */
  bears() {
    this.#since ??= performance.now();
    return ++this.#tries < TRIES_MIN || performance.now() - this.#since < this.#millis;
  }

  reset() {
    [this.#since, this.#tries] = [null, 0];
  }
}

/** Repeats a request that fails for a reason that may pass. */
export async function patiently(ask, signal) {
  for (const patience = new Patience(); ; await pause()) {
    try {
      return await ask();
    } catch (error) {
      if (signal.aborted || !mayPass(error) || !patience.bears()) throw error;
    }
  }
}

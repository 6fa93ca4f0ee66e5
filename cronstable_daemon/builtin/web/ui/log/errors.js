// Reads the end of a run's output, to show its error line.

import { jobPath } from "../api.js";
import { h } from "../dom.js";
import { now } from "../format.js";

const MAX_LINES_PER_JOB = 10;
const RETRY_MS = 10_000; // missing output may reach the archive later
const MAX_KEPT_RUNS = 100;

/** The error lines of the runs on screen. It reads one at a time, as browsers allow only six connections per host. */
export class ErrorLines {
  #model;
  #api;
  #onLoad;
  #byRun = new Map();
  #isBusy = false;

  /** `onLoad` must redraw the page, which then asks for the next missing line. */
  constructor(model, api, onLoad) {
    this.#model = model;
    this.#api = api;
    this.#onLoad = onLoad;
  }

  /** Return the element for the error line of a finished run, or null while none is known. */
  render(name, run) {
    if (!run || this.#model.rights.seesOnlyState) return null;
    const { error, retryAt = 0 } = this.#byRun.get(run) ?? {};
    if (!this.#isBusy && now() >= retryAt) this.#load(name, run);
    return error ? renderError(error) : null;
  }

  async #load(name, run) {
    this.#isBusy = true;
    this.#byRun.set(run, await fetchOutput(this.#api, name, run, false));
    if (this.#byRun.size > MAX_KEPT_RUNS) this.#byRun.delete(this.#byRun.keys().next().value);
    this.#isBusy = false;
    this.#onLoad();
  }
}

/** Return the element for an error line. */
export function renderError(line) {
  return h("code", { class: "block error-line" }, line);
}

/** Return a run's last `lines`, the `error` line that the node has picked, and a `problem` in reading them.
 *
 * `hint` says which output the job does not keep. */
export async function fetchOutput(api, name, run, isActive) {
  const path = jobPath(name, `/logs/page?last=${MAX_LINES_PER_JOB}&run=${encodeURIComponent(run)}`);
  const page = await api.getOnce(path).catch((error) => ({ lines: [], detail: error.message }));
  // A saved line has only the time at which its run ended.
  const lines = page.lines.map((line) => ({ ...line, at: page.saved ? null : line.at, job: name }));
  const problem = isActive ? null : page.detail;
  const mayChange = page.detail || page.active || lines.length === 0;
  const retryAt = mayChange ? now() + RETRY_MS : Infinity;
  return { run, lines, error: page.error_line, hint: page.hint, problem, retryAt };
}

// Reads the end of a run's output, to show its error line.

import { stripEscapes } from "../ansi.js";
import { jobPath } from "../api.js";
import { h } from "../dom.js";
import { now } from "../format.js";

const MAX_LINES_PER_JOB = 10;
const READ_LINES = 500; // from the end of a log, to find its last error
const LOG_TIMEOUT_MS = 10_000;
const ACTIVE_LOG_MS = 2_000; // the stream of an active run does not end
const RETRY_MS = 10_000; // missing output may reach the archive later
const MAX_ERROR_LENGTH = 500;
const MAX_KEPT_RUNS = 100;

/** The error lines of the runs on screen. It reads one at a time, as browsers allow only six connections per host. */
export class ErrorLines {
  #api;
  #onLoad;
  #byRun = new Map();
  #isBusy = false;

  /** `onLoad` must redraw the page, which then asks for the next missing line. */
  constructor(api, onLoad) {
    this.#api = api;
    this.#onLoad = onLoad;
  }

  /** Return the element for the error line of a finished run, or null while none is known. */
  render(name, run) {
    if (!run) return null;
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
  const text = line.length > MAX_ERROR_LENGTH ? `${line.slice(0, MAX_ERROR_LENGTH)}…` : line;
  return h("code", { class: "block error-line" }, text);
}

/** Return a run's last `lines`, its last `error` line (preferably from stderr), and a `problem` in reading them.
 *
 * `hint` says which output the job does not keep. */
export async function fetchOutput(api, name, run, isActive) {
  const lines = [];
  const last = {};
  let problem = "the node does not answer";
  let hint = null;
  const onMessage = ({ event, data, id }) => {
    const payload = JSON.parse(data || "{}");
    if (event !== "gap" && payload.hint) hint = hint ? `${payload.hint}; ${hint}` : payload.hint;
    if (event === "end") {
      problem = payload.detail ?? null;
      return "stop";
    }
    if (event !== "line") return null;
    // A saved line has only the time at which its run ended.
    lines.push({ ...payload, at: id?.includes(":kept-") ? null : payload.at, job: name });
    if (lines.length > MAX_LINES_PER_JOB) lines.shift();
    last[payload.stream] = stripEscapes(String(payload.line)).trim() || last[payload.stream];
    return null;
  };
  const path = jobPath(name, `/logs?last=${READ_LINES}&run=${encodeURIComponent(run)}`);
  const signal = AbortSignal.timeout(isActive ? ACTIVE_LOG_MS : LOG_TIMEOUT_MS);
  await api.follow(path, { signal, onMessage }).catch((error) => {
    problem = error.message;
  });
  const retryAt = problem ? now() + RETRY_MS : Infinity;
  return { run, lines, error: last.stderr ?? last.stdout, hint, problem: isActive ? null : problem, retryAt };
}

// Reads the error lines of the incidents, by which the front page and the list to repair group them.

import { now } from "../format.js";
import { fetchOutput } from "../log/errors.js";
import { createIncident, groupIncidents } from "./facts.js";
import { shareWork } from "./shares.js";

export const READ_AT_FIRST = 100; // each incident costs a request
const DRAW_DELAY_MS = 250;
const SETTLED_MS = 300_000; // the missing output of an older run is asked for only this often
const HIDDEN_OUTPUT = { lines: [], problem: "it is hidden without a token" };

export class IncidentReader {
  #model;
  #api;
  #outputs = new Map(); // the results of fetchOutput by job name; one stays until the job's next run has been read
  #isBusy = false;
  #drawTimer = null;

  constructor(model, api) {
    this.#model = model;
    this.#api = api;
  }

  /** Return the groups of the newest `limit` incidents, the largest first.
   *
   * Missing output is read while the element `view` is on the page, and `redraw` is called as it arrives. */
  listGroups(view, redraw, limit = READ_AT_FIRST) {
    const { seesOnlyState } = this.#model.rights;
    const findOutput = (job) => (seesOnlyState ? HIDDEN_OUTPUT : this.#outputs.get(job.name));
    const listOwn = (job) => this.#model.listUndone(job);
    const shares = shareWork(this.#model.listTagged(), listOwn);
    const incidents = this.#model.incidents
      .map((job) => createIncident(job, listOwn(job), shares.get(job.name), findOutput(job)))
      .sort((a, b) => Date.parse(b.since) - Date.parse(a.since))
      .slice(0, limit);
    if (!seesOnlyState) this.#read(incidents, view, redraw);
    return groupIncidents(incidents).sort((a, b) => b.length - a.length);
  }

  /** Read one stream at a time, because browsers allow only six connections per host. */
  async #read(incidents, view, redraw) {
    if (this.#isBusy || !this.#model.contact.ok || document.hidden) return;
    this.#isBusy = true;
    for (const { name, last, output } of incidents) {
      if (!view.isConnected) break;
      const isActive = last.skip_reason === "stuck";
      const isSettled = !isActive && now() - Date.parse(last.finished_at) > SETTLED_MS;
      const isCurrent = output?.run === last.run_id && now() < output?.retryAt + (isSettled ? SETTLED_MS : 0);
      if (!last.run_id || isCurrent) continue;
      this.#outputs.set(name, await fetchOutput(this.#api, name, last.run_id, isActive));
      // One draw per job would take quadratic time.
      this.#drawTimer ??= setTimeout(() => {
        this.#drawTimer = null;
        redraw();
      }, DRAW_DELAY_MS);
    }
    this.#isBusy = false;
  }
}

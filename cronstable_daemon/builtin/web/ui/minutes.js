// The heat map of job starts per minute, and the jobs of the chosen minute.

import { h, setChildren, setText } from "./dom.js";
import { formatClock, formatCount, formatTime } from "./format.js";

const MINUTE_MS = 60_000;
const LEVELS = 4;
const MAX_JOBS = 10_000; // the API's limit
const STEPS = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -60, ArrowDown: 60 };

/** Fetch the first `limit` jobs that start between two times in ms, and their `total`. */
export function fetchStarts(api, from, until, limit) {
  return api.get(`schedule/starts?from=${new Date(from).toJSON()}&until=${new Date(until).toJSON()}&limit=${limit}`);
}

export class MinuteMap {
  #api;
  #renderJob;
  #cells = new Map(); // by time in ms
  #chosen = null;

  constructor(api, renderJob) {
    this.#api = api;
    this.#renderJob = renderJob;
    this.grid = h("div", {
      class: "minutes",
      tabindex: "0",
      role: "application",
      "aria-label": "Starts per minute. Arrow keys choose a minute.",
      on: { click: ({ target }) => this.#choose(Number(target.dataset.at)), keydown: (event) => this.#move(event) },
    });
    this.input = h("input", { type: "time", on: { change: () => this.#chooseTypedTime() } });
    this.legend = h("p", { class: "legend dim" });
    this.status = h("p", { role: "status" }, "Click a minute to list its jobs.");
    this.jobs = h("ul", { class: "starts", "aria-label": "Jobs of the chosen minute" });
    const question = h("label", {}, "What runs at ", this.input);
    this.element = h("div", {}, this.grid, this.legend, h("div", { class: "bar" }, question, this.status), this.jobs);
  }

  /** Draw a row per hour and a cell per minute. Colours scale from the emptiest to the fullest minute. */
  draw({ from, minutes }) {
    const start = Date.parse(from);
    const [low, high] = [Math.min(...minutes), Math.max(...minutes)];
    const getLevel = (count) => count && Math.max(1, Math.ceil((LEVELS * (count - low)) / (high - low || 1)));
    this.#cells = new Map(
      minutes.map((count, index) => {
        const at = start + index * MINUTE_MS;
        const title = `${formatTime(at).slice(0, 16)}: ${formatCount(count, "job")}`;
        return [at, h("span", { class: `l${getLevel(count)}`, title, data: { at } })];
      }),
    );
    const rows = [];
    for (let index = -Number(formatClock(start).slice(3, 5)); index < minutes.length; index += 60) {
      const hour = start + index * MINUTE_MS;
      const total = minutes.slice(Math.max(0, index), index + 60).reduce((sum, count) => sum + count, 0);
      const label = `${formatTime(hour).slice(0, 16)}: ${formatCount(total, "start")}`;
      const getCell = (_, minute) => this.#cells.get(hour + minute * MINUTE_MS) ?? h("span", { class: "none" });
      rows.push(
        h("span", { class: "dim mono", "aria-hidden": "true" }, formatClock(hour).slice(0, 5)),
        h("div", { class: "minute", role: "img", "aria-label": label }, Array.from({ length: 60 }, getCell)),
      );
    }
    setChildren(this.grid, rows);
    const swatches = [...new Set(minutes.map(getLevel))].sort().map((level) => h("span", { class: `l${level}` }));
    setChildren(this.legend, low < high ? String(low) : null, swatches, `${formatCount(high, "job")} a minute`);
    this.#choose(this.#chosen);
  }

  #move(event) {
    if (!(event.key in STEPS)) return;
    event.preventDefault();
    const [first] = this.#cells.keys();
    this.#choose(this.#cells.has(this.#chosen) ? this.#chosen + STEPS[event.key] * MINUTE_MS : first);
  }

  #chooseTypedTime() {
    this.#choose([...this.#cells].find(([, cell]) => cell.title.slice(11, 16) === this.input.value)?.[0]);
  }

  async #choose(at) {
    if (!this.#cells.has(at)) return;
    this.#cells.get(this.#chosen)?.classList.remove("chosen");
    this.#cells.get(at).classList.add("chosen");
    this.#chosen = at;
    const clock = formatClock(at).slice(0, 5);
    if (this.input.value !== clock) this.input.value = clock;
    const found = await fetchStarts(this.#api, at, at + MINUTE_MS, MAX_JOBS).catch((error) => ({ error, jobs: [] }));
    if (at !== this.#chosen) return;
    setText(this.status, found.error?.message ?? `${formatCount(found.total, "job")} at ${formatTime(at)}`);
    const items = found.jobs.map(({ name }) => h("li", {}, this.#renderJob(name)));
    const list = setChildren(this.jobs.cloneNode(), items);
    if (!list.isEqualNode(this.jobs)) setChildren(this.jobs, items); // an unchanged list keeps the focus
  }
}

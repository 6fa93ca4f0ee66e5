// The Incidents view: the failing jobs and the undone occurrences, grouped by their error, and their latest output.

import { renderAnsi } from "../ansi.js";
import { showDialog } from "../dialogs.js";
import { h, renderButton, renderHidden, setText, updateChildren } from "../dom.js";
import { formatClock, formatTime, now } from "../format.js";
import { fetchOutput } from "../log/errors.js";
import { createIncident } from "./facts.js";
import { IncidentList } from "./list.js";
import { formatMarkdown, mergeOutput, summarize } from "./summary.js";

const PAGE_SIZE = 20;
const DRAW_DELAY_MS = 250;

export class IncidentsView {
  title = "To repair";
  #model;
  #api;
  #actions;
  #limit = PAGE_SIZE;
  #busy = false;
  #drawTimer = null;
  #incidents = [];
  #output = new Map(); // the results of fetchOutput by job name

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    this.verdict = h("p", { class: "big", role: "status" }, "Loading…");
    this.copy = renderButton(null, "Copy as Markdown", () => this.#copy(), { hidden: true });
    this.list = new IncidentList(this.#model, this.#actions);
    this.more = renderButton(null, "Show more", () => this.#showMore(), { hidden: true });
    this.tail = h("div", { class: "tail" });
    queueMicrotask(() => this.refresh("jobs"));
    const buttons = [this.list.confirmAll, this.list.rerunAll, this.copy];
    const bar = h("div", { class: "bar" }, this.verdict, buttons, this.#actions.tagMenu);
    return h("section", { "aria-label": "To repair" }, bar, this.list.element, this.more, this.tail, this.list.bar);
  }

  refresh(change) {
    if (!this.#model.version || !["jobs", "set", "zone", "caller"].includes(change)) return;
    this.#draw();
    this.#loadOutput();
  }

  tick() {
    this.refresh("jobs");
  }

  /** Add a page of incidents. The first new one gets the focus, because the button moves away or disappears. */
  #showMore() {
    const shown = this.#limit;
    this.#limit += PAGE_SIZE;
    this.refresh("jobs");
    this.list.focus(this.#incidents[shown]?.name);
  }

  /** Load the missing output, one stream at a time, because browsers allow only six connections per host. */
  async #loadOutput() {
    if (this.#busy || !this.#model.contact.ok) return;
    this.#busy = true;
    for (const { name, last, output } of this.#incidents.slice(0, this.#limit)) {
      if (!this.list.element.isConnected) break;
      if (!last.run_id || (output && now() < output.retryAt)) continue;
      this.#output.set(name, await fetchOutput(this.#api, name, last.run_id, last.skip_reason === "stuck"));
      this.#drawSoon();
    }
    this.#busy = false;
  }

  /** Draw once for all the output that arrives in a short time. One draw per job would take quadratic time. */
  #drawSoon() {
    this.#drawTimer ??= setTimeout(() => {
      this.#drawTimer = null;
      this.#draw();
    }, DRAW_DELAY_MS);
  }

  /** Draw the newest incidents first. They keep their order while the pointer or the focus is in the list. */
  #draw() {
    const places = new Map(this.list.isInUse ? this.#incidents.map(({ name }, index) => [name, index]) : []);
    const getPlace = ({ name }) => places.get(name) ?? places.size;
    this.#incidents = this.#model.incidents
      .map((job) => createIncident(job, this.#model.listUndone(job), this.#output.get(job.name)))
      .sort((a, b) => getPlace(a) - getPlace(b) || Date.parse(b.since) - Date.parse(a.since));
    setText(this.verdict, summarize(this.#incidents, this.#model.countToRepair(), this.#model.summary));
    this.copy.hidden = !this.#incidents.length;
    this.more.hidden = this.#incidents.length <= this.#limit;
    this.list.draw(this.#incidents, this.#limit);
    const lines = mergeOutput(this.#incidents).map(renderLine);
    const props = { class: "lines static", tabindex: "0", "aria-label": "The last lines of the failed jobs" };
    updateChildren(this.tail, lines.length ? [h("h2", {}, "Latest output"), h("ol", props, lines)] : []);
  }

  async #copy() {
    const text = formatMarkdown(this.#incidents, this.#model.summary, this.#model.countToRepair());
    try {
      await navigator.clipboard.writeText(text);
      setText(this.copy.lastChild, "Copied");
      setTimeout(() => setText(this.copy.lastChild, "Copy as Markdown"), 2_000);
    } catch {
      // The clipboard needs HTTPS or localhost. Let the user copy the text by hand.
      const box = h(
        "textarea",
        { readonly: true, rows: 12, autofocus: true, "aria-label": "The list as Markdown" },
        text,
      );
      box.addEventListener("focus", () => box.select());
      await showDialog({ title: "Copy this", body: box, yes: "Close", no: null });
    }
  }
}

function renderLine({ at, stream, line, job }) {
  return h(
    "li",
    { class: `line s-${stream === "stderr" ? "stderr" : "stdout"}` },
    h("span", { class: "t", title: at ? formatTime(at) : null }, at ? formatClock(at) : ""),
    h("span", { class: "job-name" }, job),
    stream === "stderr" ? renderHidden("stderr: ") : null,
    h("span", { class: "content" }, renderAnsi(String(line))),
  );
}

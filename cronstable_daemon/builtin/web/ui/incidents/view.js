// The Incidents view: the failing jobs and the undone occurrences, grouped by their error.

import { showDialog } from "../dialogs.js";
import { h, renderButton, setText } from "../dom.js";
import { IncidentList } from "./list.js";
import { countInProgress } from "./progress.js";
import { READ_AT_FIRST } from "./reader.js";
import { formatMarkdown, summarize } from "./summary.js";

const PAGE_SIZE = 20; // groups and single jobs

export class IncidentsView {
  title = "To repair";
  #model;
  #reader;
  #actions;
  #pages = 1;

  constructor(model, reader, actions) {
    this.#model = model;
    this.#reader = reader;
    this.#actions = actions;
  }

  open() {
    this.verdict = h("p", { class: "big", role: "status" }, "Loading…");
    this.copy = renderButton(null, "Copy as Markdown", () => this.#copy(), { hidden: true, quiet: true });
    this.list = new IncidentList(this.#model, this.#actions);
    this.more = renderButton(null, "Show more", () => this.#showMore(), { hidden: true });
    queueMicrotask(() => this.refresh("jobs"));
    const buttons = [this.list.confirmAll, this.list.rerunAll, this.copy];
    const bar = h("div", { class: "bar" }, this.verdict, buttons, this.#actions.tagMenu);
    return h("section", { "aria-label": "To repair" }, bar, this.list.element, this.more, this.list.bar);
  }

  refresh(change) {
    if (!this.#model.version || !["jobs", "set", "zone", "caller"].includes(change)) return;
    this.#draw();
  }

  tick() {
    this.refresh("jobs");
  }

  /** Add a page of incidents. The first new one gets the focus, because the button moves away or disappears. */
  #showMore() {
    const shown = this.#pages * PAGE_SIZE;
    this.#pages += 1;
    this.#draw();
    this.list.focus(shown);
  }

  #draw() {
    const { summary, incidents } = this.#model;
    const groups = this.#reader.listGroups(this.list.element, () => this.#draw(), this.#pages * READ_AT_FIRST);
    const shown = groups.slice(0, this.#pages * PAGE_SIZE);
    const inProgress = this.#model.listTagged().reduce((sum, job) => sum + countInProgress(job), 0);
    setText(this.verdict, summarize(this.#model.countToRepair(), summary, inProgress));
    this.copy.hidden = !incidents.length;
    this.more.hidden = shown.flat().length === incidents.length;
    const isRead = groups.flat().every(({ last, output }) => output || !last.run_id);
    this.list.draw(shown, isRead);
  }

  async #copy() {
    const all = this.#reader.listGroups(this.list.element, () => this.#draw(), Infinity).flat();
    const text = formatMarkdown(all, this.#model.summary, this.#model.countToRepair());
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

// The log tab: the output of a run, with colours, paging, search and download.
//
// The stream gives the end of the log and its new lines. Other parts are fetched as the reader scrolls to them.

import { formatAddress } from "../address.js";
import { renderAnsi } from "../ansi.js";
import { jobPath } from "../api.js";
import { downloadBlob, h, renderButton, renderMessage, setChildren, setText } from "../dom.js";
import { formatTime } from "../format.js";
import { RunFollower } from "./follower.js";
import { createGap, fillGaps, LineList, MAX_LINES } from "./lines.js";
import { LogPages } from "./pages.js";
import { LogSearch } from "./search.js";

const FIRST_LINES = 2_000; // from the end of the log
const FOLLOW_MARGIN_PX = 40; // scrolling further from the end stops following
const LOAD_MARGIN_PX = 800; // scrolling closer to an edge loads the next lines

export class Log {
  #api;
  #name;
  #fixedRun;
  #abortController = null;
  #pending = [];
  #frame = 0;
  #run = null;
  #follower = new RunFollower(
    () => this.#connect(null),
    () => this.#fixedRun === null && this.following.checked,
  );
  #node = null;
  #statusText = "Connecting…"; // the status line while connected
  #end = null; // the stream's last event
  #hasGap = false;
  #jobHint = null; // says which streams the job does not keep
  #total = 0; // the number of the run's last line
  #firstKept = 1; // no line before this number can be fetched
  #showsEnd = true; // the list takes the stream's lines
  #endPosition = 0; // where following has last scrolled to
  #resizes = new ResizeObserver(() => this.following.checked && this.#scrollToEnd());
  #load = null; // the request whose lines the list waits for

  /** `fixedRun` is the id of the run to show. With null, the log follows the latest run. */
  constructor(api, name, fixedRun) {
    this.#api = api;
    this.#name = name;
    this.#fixedRun = fixedRun;
    this.list = new LineList(name, (lines) => this.search.mark(lines));
    this.search = new LogSearch(this);
    this.pages = null;
  }

  /** Return the log's element and open its stream until `close` is called. */
  open() {
    const { element } = this.list;
    const renderSwitch = (id, change) => h("input", { type: "checkbox", id, checked: true, on: { change } });
    this.following = renderSwitch("follow", () => this.following.checked && this.#showEnd());
    const wrap = renderSwitch("wrap", () => element.classList.toggle("nowrap", !wrap.checked));
    this.download = renderButton("down", "Download", () => this.#download(), { quiet: true });
    this.status = h("p", { class: "dim log-status", role: "status" }, this.#statusText);
    this.link = h("a", { hidden: true }, "Link to this run");
    this.hint = h("p", { class: "log-hint", role: "status" });
    this.unfinished = h("div", { class: "log-unfinished" });
    this.pager = this.#renderPager();
    element.addEventListener("scroll", () => this.#handleScroll(), { passive: true });
    element.addEventListener("keydown", (event) => this.#handleListKey(event));
    this.#resizes.observe(element);
    this.#connect(this.#fixedRun);
    const bar = h(
      "div",
      { class: "bar" },
      this.search.input,
      this.search.result,
      h("label", { for: "follow" }, this.following, "follow"),
      h("label", { for: "wrap" }, wrap, "wrap"),
      this.download,
    );
    const source = h("div", { class: "log-source" }, this.status, this.link);
    return h("div", { class: "log" }, bar, source, this.hint, this.pager, element, this.unfinished);
  }

  close() {
    this.#abortController?.abort();
    this.#load = null;
    this.#resizes.disconnect();
    this.#follower.stop();
    this.search.stop();
  }

  /** Whether the page has every line of the run that can be fetched. */
  get isWhole() {
    return this.#showsEnd && this.list.getRange(this.#run).first <= this.#firstKept;
  }

  /** Whether some of the run's output is known to be missing. */
  get lacksLines() {
    return (this.#hasGap && this.#total > 0) || Boolean(this.#end?.detail || this.#end?.lost);
  }

  /** Redraw all times after the time zone has changed. */
  refreshTimes() {
    this.list.refreshTimes();
  }

  /** Move on to a run that has started, unless the reader has chosen another or has stopped following. */
  followRun(run) {
    if (run) this.#follower.noteRun(run);
  }

  /** Like `followRun`, for the newest run in a job's entry. */
  followJob(job) {
    this.#follower.noteJob(job);
  }

  /** Scroll to a line of the list, or fetch the line with this `number` and the lines around it. */
  reveal(wanted) {
    this.following.checked = false;
    const { first, last } = this.list.getRange(this.#run);
    const point = () => this.list.point(wanted.element ? wanted : this.list.find(this.#run, wanted.number));
    if (wanted.element || (first <= wanted.number && wanted.number <= last)) {
      this.#load = null;
      return point();
    }
    return this.#fetchLines(this.pages.fetchAround(wanted.number), (lines) => {
      if (!lines.length) return;
      this.#clear();
      this.#addFetched(lines, Math.min(wanted.number, lines[0].number) - 1);
      point();
    });
  }

  // -- the stream --

  #connect(run) {
    this.#abortController?.abort();
    this.#abortController = new AbortController();
    this.#end = null;
    const { signal } = this.#abortController;
    const onMessage = (message) => this.#onMessage(message);
    const onConnection = (ok) => setText(this.status, ok ? this.#statusText : "Connection lost; reconnecting…");
    const query = new URLSearchParams({ last: FIRST_LINES, unfinished: true, ...(run === null ? {} : { run }) });
    this.#api
      .follow(jobPath(this.#name, `/logs?${query}`), { signal, onMessage, onConnection })
      .catch((error) => setText(this.status, `No log: ${error.message}`));
  }

  #onMessage({ event, data, id }) {
    const payload = JSON.parse(data || "{}");
    const isSaved = id?.includes(":kept-") ?? false;
    if (isSaved) payload.at = null; // a saved line has only the time at which its run ended
    if (event === "run") this.#beginRun(payload);
    else if (event === "line") {
      if (this.pages) this.pages.isSaved = isSaved;
      this.#total = Math.max(this.#total, payload.number);
      this.#hasGap ||= Boolean(payload.cut);
      this.#add({ ...payload, run: this.#run });
    } else if (event === "unfinished") this.#showUnfinished(payload.lines);
    else if (event === "gap") {
      this.#hasGap = true;
      if (payload.from === 1) this.#firstKept = payload.to + 1;
      this.#add(createGap(payload.from, payload.to, payload.hint));
    } else if (event === "end") {
      this.#end = payload;
      this.#showUnfinished([]);
      this.#hasGap ||= Boolean(payload.hint);
      this.#showHints(payload.hint);
      this.#flush();
      this.#follower.noteEnd();
      return "stop";
    }
    return null;
  }

  #beginRun({ run_id: run, started_at: startedAt, node, hint }) {
    this.#flush();
    const isAnother = run !== this.#run;
    if (isAnother && run && this.#run && this.isWhole && this.list.lines.length) {
      this.#add({ stream: "note", line: startedAt ? `run ${run} of ${formatTime(startedAt)}` : `run ${run}` });
    } else this.#clear();
    if (isAnother) {
      this.#total = 0;
      this.#hasGap = false;
      this.pages = new LogPages(this.#api, this.#name, run);
    }
    this.#run = run;
    this.#follower.noteShown(run, startedAt);
    this.link.hidden = !run;
    this.link.href = formatAddress(`#/jobs/job/${encodeURIComponent(this.#name)}/log/${encodeURIComponent(run)}`);
    this.#node = node;
    this.#firstKept = 1;
    this.#showsEnd = true;
    this.#load = null;
    if (isAnother) this.search.forgetRun();
    this.#jobHint = hint;
    this.#showHints(null);
    this.#showUnfinished([]);
    this.#statusText = run ? `${this.#describeRun()}: ${this.#fixedRun === null ? "live" : "reading"}` : "No run yet.";
    setText(this.status, this.#statusText);
  }

  #describeEnd({ reason, detail }) {
    const run = this.#describeRun();
    if (detail) return this.#run ? `${run}: output is missing: ${detail}.` : `No run is known: ${detail}.`;
    if (!this.#run) return `${run}.`;
    if (reason === "forgotten") return `${run}: the remaining output is no longer available.`;
    if (reason === "no-output" || !this.#total) return `${run}: no output was kept.`;
    if (this.#hasGap) return `${run}: the run has ended, and some lines are missing.`;
    // The lines outside the page may have a gap.
    return `${run}: ${this.isWhole ? "the output is complete" : "the run has ended"}.`;
  }

  #describeRun() {
    return this.#run ? `Run ${this.#run}${this.#node ? ` on ${this.#node}` : ""}` : "No run yet";
  }

  #showHints(runHint) {
    const hints = [runHint, this.#jobHint].filter(Boolean);
    setChildren(this.hint, hints.length ? renderMessage(`Note: ${hints.join("; ")}.`) : null);
  }

  /** Show the lines that the run is redrawing, such as a progress bar. */
  #showUnfinished(lines) {
    setChildren(
      this.unfinished,
      lines.map(({ line }) => h("div", {}, renderAnsi(String(line)))),
    );
  }

  #clear() {
    this.#pending = [];
    this.list.clear();
  }

  #add(line) {
    if (this.#showsEnd) this.#pending.push(line);
    if (this.#pending.length > 2 * MAX_LINES) this.#pending.splice(0, MAX_LINES); // a hidden tab draws no frames
    this.#frame ||= requestAnimationFrame(() => this.#flush());
  }

  #flush() {
    cancelAnimationFrame(this.#frame);
    this.#frame = 0;
    const { last } = this.list.getRange(this.#run);
    const lines = this.#pending.splice(0).filter(({ number }) => !(number <= last));
    if (!this.following.checked && last && this.list.lines.length + lines.length > MAX_LINES) {
      this.#showsEnd = false; // more lines would push out those that are being read
    } else if (lines.length) {
      // The lines of earlier runs go if this run's first lines are not shown.
      if (!last && lines.find(({ number }) => number)?.number > this.#firstKept) this.list.clear();
      this.list.append(lines.slice(-MAX_LINES));
    }
    this.#draw();
    if (this.following.checked) this.#scrollToEnd();
  }

  #scrollToEnd() {
    this.list.element.scrollTop = this.list.element.scrollHeight;
    this.#endPosition = this.list.element.scrollTop;
  }

  // -- paging --

  #renderPager() {
    this.range = h("span", { class: "dim range" });
    const goTo = (event) => {
      const number = Math.floor(event.target.valueAsNumber);
      if (event.key === "Enter" && number > 0) this.reveal({ number: Math.min(number, this.#total) });
    };
    const props = { type: "number", min: "1", placeholder: "Go to line", "aria-label": "Go to line" };
    return h(
      "div",
      { class: "bar log-parts", role: "group", "aria-label": "Parts of the log", hidden: true },
      this.range,
      renderButton(null, "Start", () => this.reveal({ number: 1 }), { quiet: true }),
      renderButton(null, "End", () => this.#showEnd(), { quiet: true }),
      h("input", { ...props, on: { keydown: goTo } }),
    );
  }

  #draw() {
    const { first, last } = this.list.getRange(this.#run);
    const [from, to, total] = [first, last, this.#total].map((number) => number.toLocaleString("en"));
    setText(this.range, `Lines ${from} to ${to} of ${total}`);
    if (!this.isWhole) this.pager.hidden = false;
    this.download.hidden = !this.#total;
    this.list.element.style.setProperty("--digits", String(Math.max(4, String(this.#total).length)));
    if (this.#end) setText(this.status, this.#describeEnd(this.#end));
  }

  #showEnd() {
    this.following.checked = true;
    this.#load = null;
    if (this.#follower.follow()) return;
    // The stream of a long run that is still active may lag far behind.
    if (this.#end ? this.#showsEnd : this.isWhole) this.#scrollToEnd();
    else this.#connect(this.#run);
  }

  #handleListKey(event) {
    if (!["Home", "End"].includes(event.key) || this.isWhole) return;
    event.preventDefault();
    if (event.key === "Home") this.reveal({ number: 1 });
    else this.#showEnd();
  }

  #handleScroll() {
    const { scrollTop, scrollHeight, clientHeight } = this.list.element;
    const below = scrollHeight - scrollTop - clientHeight;
    if (below >= FOLLOW_MARGIN_PX && scrollTop < this.#endPosition) this.following.checked = false;
    if (this.following.checked || this.#load) return;
    const { first, last } = this.list.getRange(this.#run);
    if (scrollTop < LOAD_MARGIN_PX && first > this.#firstKept) this.#loadEarlier(first);
    else if (below < LOAD_MARGIN_PX && !this.#showsEnd) {
      this.#fetchLines(this.pages.fetchAfter(last), (lines) => this.#addFetched(lines, last));
    }
  }

  #loadEarlier(first) {
    this.#fetchLines(this.pages.fetchBefore(first), (lines) => {
      const { last } = this.list.getRange(this.#run);
      if (!lines.length) this.#firstKept = first;
      this.list.dropLeadingNotes();
      this.list.prepend(this.#fillGaps(lines, lines.length ? lines[0].number - 1 : 0, first));
      if (this.list.getRange(this.#run).last < last) this.#showsEnd = false;
    });
  }

  #addFetched(lines, after) {
    this.list.append(this.#fillGaps(lines, after, null));
    this.#showsEnd = this.list.getRange(this.#run).last >= this.#total;
  }

  #fillGaps(lines, after, before) {
    const filled = fillGaps(lines, { run: this.#run, after, before, hint: this.pages.hint });
    this.#hasGap ||= filled.length > lines.length;
    return filled;
  }

  /** Pass the lines of a request to `show`, unless the reader has moved on. */
  async #fetchLines(request, show) {
    this.#load = request;
    this.list.element.setAttribute("aria-busy", "true");
    try {
      const lines = await request;
      if (this.#load !== request) return;
      show(lines);
      this.#draw();
    } catch (error) {
      if (this.#load === request) setText(this.status, `The lines cannot be read: ${error.message}.`);
    } finally {
      if (this.#load === request) this.#load = null;
      this.list.element.setAttribute("aria-busy", String(this.#load !== null));
    }
  }

  async #download() {
    const label = this.download.querySelector("span");
    if (label.textContent !== "Download") return;
    const filename = `${this.#name.replace(/[^\w.-]+/g, "_")}-${this.#run}.txt`;
    setText(label, "Downloading…");
    try {
      downloadBlob(filename, await this.pages.download());
    } catch (error) {
      setText(this.status, `The download failed: ${error.message}.`);
    }
    setText(label, "Download");
  }
}

// The log tab: the live output of a run, with colours, search and download.

import { jobPath } from "./api.js";
import { renderAnsi, stripEscapes } from "./ansi.js";
import { downloadText, h, renderButton, renderHidden, setChildren, setText } from "./dom.js";
import { formatClock, formatCount, formatTime } from "./format.js";

const MAX_LINES = 5_000;
const FOLLOW_MARGIN_PX = 40; // scrolling further from the end stops following

export class Log {
  #api;
  #name;
  #fixedRun;
  #abortController = null;
  #lines = []; // { number, stream, line, at, element }
  #pending = [];
  #pattern = null;
  #hits = [];
  #hit = -1;
  #dropped = 0;
  #run = null;
  #followed = null; // the run for which the stream was last reopened
  #node = null;
  #statusText = "Connecting…"; // the status line while connected
  #ended = false;
  #hasGap = false;
  #frame = 0;

  /** `fixedRun` is the id of the run to show. With null, the log follows the latest run. */
  constructor(api, name, fixedRun) {
    this.#api = api;
    this.#name = name;
    this.#fixedRun = fixedRun;
  }

  /** Return the log's element and open its stream until `close` is called. */
  open() {
    this.searchInput = h("input", {
      type: "search",
      placeholder: "Search (regex)",
      "aria-label": "Search the log with a regular expression",
      spellcheck: "false",
      on: { input: () => this.#search(), keydown: (event) => this.#handleSearchKey(event) },
    });
    this.matchCount = h("span", { class: "dim found", role: "status" });
    this.following = h("input", {
      type: "checkbox",
      id: "follow",
      checked: true,
      on: { change: () => this.#scrollToEnd() },
    });
    this.wrap = h("input", {
      type: "checkbox",
      id: "wrap",
      checked: true,
      on: { change: () => this.list.classList.toggle("nowrap", !this.wrap.checked) },
    });
    this.status = h("p", { class: "dim log-status", role: "status" }, this.#statusText);
    this.list = h("ol", { class: "lines", tabindex: "0", "aria-label": `Output of ${this.#name}` });
    this.list.addEventListener(
      "scroll",
      () => {
        const end = this.list.scrollHeight - this.list.scrollTop - this.list.clientHeight < FOLLOW_MARGIN_PX;
        if (!end && this.following.checked && !this.autoScrolling) this.following.checked = false;
        this.autoScrolling = false;
      },
      { passive: true },
    );
    this.connect();
    return h(
      "div",
      { class: "log" },
      h(
        "div",
        { class: "bar" },
        this.searchInput,
        this.matchCount,
        h("label", { for: "follow" }, this.following, "follow"),
        h("label", { for: "wrap" }, this.wrap, "wrap"),
        renderButton("down", "Download", () => this.#download(), { quiet: true }),
      ),
      this.status,
      this.list,
    );
  }

  close() {
    this.#abortController?.abort();
  }

  /** Redraw all times after the time zone has changed. */
  refreshTimes() {
    for (const { at, element } of this.#lines) {
      if (!at) continue;
      element.querySelector(".n").title = formatTime(at);
      setText(element.querySelector(".t"), formatClock(at));
    }
  }

  /** Switch to the job's newest run, if it is another one and the shown run has ended. */
  followRun(run) {
    if (this.#fixedRun !== null || !this.#ended || !this.following.checked) return;
    if (!run || run === this.#run || run === this.#followed) return;
    this.#followed = run;
    this.connect();
  }

  /** Open the log stream. */
  connect() {
    this.close();
    this.#abortController = new AbortController();
    this.#ended = false;
    const { signal } = this.#abortController;
    const onMessage = (message) => this.#onMessage(message);
    const onConnection = (ok) => setText(this.status, ok ? this.#statusText : "Connection lost; reconnecting…");
    const query = this.#fixedRun === null ? "" : `?run=${encodeURIComponent(this.#fixedRun)}`;
    this.#api
      .follow(jobPath(this.#name, `/logs${query}`), { signal, onMessage, onConnection })
      .catch((error) => setText(this.status, `No log: ${error.message}`));
  }

  #onMessage({ event, data, id }) {
    const payload = JSON.parse(data || "{}");
    if (id?.includes(":kept-")) payload.at = null; // a saved line has only the time at which its run ended
    if (event === "run") this.#beginRun(payload.run_id, payload.started_at, payload.node);
    else if (event === "line") this.#add(payload);
    else if (event === "gap") {
      this.#hasGap = true;
      this.#addNote(`lines ${payload.from} to ${payload.to} were overwritten before they could be read`);
    } else if (event === "end") {
      this.#ended = true;
      setText(this.status, this.#describeEnd(payload));
      return "stop";
    }
    return null;
  }

  #describeEnd({ reason, detail }) {
    const run = this.#describeRun();
    if (detail) return this.#run ? `${run}: output is missing: ${detail}.` : `No run is known: ${detail}.`;
    if (reason === "forgotten") return `${run}: the remaining output is no longer available.`;
    if (reason === "no-output" || !this.#hasLines()) return `${run}: no output was kept.`;
    return `${run}: ${this.#hasGap ? "the run has ended, and some lines are missing" : "the output is complete"}.`;
  }

  #hasLines() {
    return this.#lines.length + this.#pending.length > 0;
  }

  #addNote(line) {
    this.#add({ number: "", stream: "note", line });
  }

  #beginRun(run, startedAt, node) {
    this.#node = node;
    this.#hasGap = false;
    const followsAnother = run && this.#run && run !== this.#run && this.#hasLines();
    if (followsAnother) this.#addNote(startedAt ? `run ${run} of ${formatTime(startedAt)}` : `run ${run}`);
    else this.#clear(); // the first run, or the same one from its first line
    this.#run = run;
    this.#statusText = run ? `${this.#describeRun()}: ${this.#fixedRun === null ? "live" : "reading"}` : "No run yet.";
    setText(this.status, this.#statusText);
  }

  #describeRun() {
    return this.#run ? `Run ${this.#run}${this.#node ? ` on ${this.#node}` : ""}` : "No run yet";
  }

  #clear() {
    this.#lines = [];
    this.#pending = [];
    this.#dropped = 0;
    setChildren(this.list);
    this.#updateMatchCount();
  }

  #add(line) {
    this.#pending.push(line);
    if (this.#pending.length > MAX_LINES) this.#pending.shift();
    if (!this.#frame) {
      this.#frame = requestAnimationFrame(() => {
        this.#frame = 0;
        this.#flush();
      });
    }
  }

  #flush() {
    const fresh = this.#pending.splice(0).map((line) => ({ ...line, element: this.#renderLine(line) }));
    this.#lines.push(...fresh);
    const extra = this.#lines.length - MAX_LINES;
    if (extra > 0) {
      for (const gone of this.#lines.splice(0, extra)) gone.element.remove();
      this.#dropped += extra;
    }
    this.list.append(...fresh.map((line) => line.element));
    if (this.#pattern) {
      this.#hits.push(...fresh.filter((line) => this.#markIfMatch(line)));
      this.#updateMatchCount();
    }
    if (this.following.checked) this.#scrollToEnd();
  }

  #renderLine({ number, stream, line, at }) {
    return h(
      "li",
      { class: `line s-${stream === "stderr" || stream === "note" ? stream : "stdout"}` },
      h("span", { class: "n", title: at ? formatTime(at) : null }, String(number ?? "")),
      h("span", { class: "t" }, at ? formatClock(at) : ""),
      stream === "stderr" ? renderHidden("stderr: ") : null,
      h("span", { class: "content" }, renderAnsi(String(line))),
    );
  }

  #scrollToEnd() {
    if (!this.following.checked) return;
    this.autoScrolling = true;
    this.list.scrollTop = this.list.scrollHeight;
  }

  // -- search ---------------------------------------------------------------------------------------------------------

  #search() {
    const text = this.searchInput.value;
    try {
      this.#pattern = text ? new RegExp(text, "i") : null;
      this.searchInput.setAttribute("aria-invalid", "false");
    } catch {
      this.#pattern = null; // an invalid or incomplete pattern matches nothing
      this.searchInput.setAttribute("aria-invalid", "true");
    }
    this.#hits = [];
    this.#hit = -1;
    for (const line of this.#lines) if (this.#markIfMatch(line)) this.#hits.push(line);
    this.#updateMatchCount();
    if (this.#hits.length) this.#showMatch(this.#hits.length - 1);
  }

  #markIfMatch(line) {
    const hit = this.#pattern !== null && this.#pattern.test(stripEscapes(String(line.line)));
    line.element.classList.toggle("hit", hit);
    line.element.classList.remove("now");
    return hit;
  }

  #updateMatchCount() {
    const count = this.#hits.length;
    const note = this.#dropped ? `${this.#dropped} earlier lines not shown` : "";
    const position = this.#hit >= 0 ? `${this.#hit + 1} of ` : "";
    setText(this.matchCount, this.#pattern ? position + formatCount(count, "line") : note);
  }

  #handleSearchKey(event) {
    if (event.key !== "Enter" || !this.#hits.length) return;
    event.preventDefault();
    const by = event.shiftKey ? -1 : 1;
    this.#showMatch((this.#hit + by + this.#hits.length) % this.#hits.length);
  }

  #showMatch(index) {
    this.#hits[this.#hit]?.element.classList.remove("now");
    this.#hit = index;
    const { element } = this.#hits[index];
    element.classList.add("now");
    this.following.checked = false;
    element.scrollIntoView({ block: "center" });
    this.#updateMatchCount();
  }

  #download() {
    const lines = this.#lines.map(({ at, stream, line }) => `${at ?? ""}\t${stream}\t${stripEscapes(String(line))}\n`);
    downloadText(`${this.#name.replace(/[^\w.-]+/g, "_")}-${this.#run ?? "log"}.txt`, "text/plain", lines.join(""));
  }
}

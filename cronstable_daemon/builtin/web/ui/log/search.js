// The search of the log tab. It finds plain text in the whole log, and ignores case.
// If no line has the text, it tries the text as a regular expression on the lines in the page.

import { stripEscapes } from "../ansi.js";
import { h, renderButton, setText } from "../dom.js";
import { formatCount } from "../format.js";

const TYPING_PAUSE_MS = 300; // before a search that the node carries out
const PATTERN_SIGNS = /[\\^$*+?()[\]{}|]/; // a dot alone is more often part of a host's or a file's name

export class LogSearch {
  #log;
  #test = null; // tells whether a text matches
  #hits = []; // lines in the page, or { number } for the node's matches
  #hit = -1;
  #remote = null; // the node's search: { text, cursor, isBusy, problem, wantsLast }
  #lastRemote = null; // stays when the node has found nothing
  #timer = null;

  /** `log` has the LineList `list`, the LogPages `pages`, `isWhole`, `lacksLines`, and `reveal` to show a hit. */
  constructor(log) {
    this.#log = log;
    this.input = h("input", {
      type: "search",
      placeholder: "Search the log",
      "aria-label": "Search the log",
      title: "Plain text in the whole log, or a regular expression for the lines that are shown",
      spellcheck: "false",
      on: { input: () => this.restart(), keydown: (event) => this.#handleKey(event) },
    });
    this.count = h("span", { class: "dim", role: "status" });
    const renderStep = (icon, text, by) =>
      renderButton(icon, text, () => this.#step(by), { iconOnly: true, quiet: true });
    this.steps = [renderStep("back", "Previous match", -1), renderStep("forward", "Next match", 1)];
    this.result = h("span", { class: "found" }, this.count, this.steps);
    this.#draw();
  }

  /** Drop the search that is under way. */
  stop() {
    clearTimeout(this.#timer);
    this.#remote = null;
  }

  /** Search for the field's text, and show a match. */
  restart() {
    this.stop();
    const text = this.input.value;
    const lower = text.toLowerCase();
    this.#lastRemote = null;
    if (text && !this.#log.isWhole) {
      const remote = { text, cursor: null, isBusy: true, problem: null, wantsLast: false };
      this.#remote = this.#lastRemote = remote;
      this.#timer = setTimeout(() => this.#fetchHits(remote), TYPING_PAUSE_MS);
    }
    this.#apply(text ? (line) => line.toLowerCase().includes(lower) : null);
    if (text && !this.#remote) this.#showLastHit();
  }

  /** Drop the node's matches, because another run has begun. */
  forgetRun() {
    this.stop();
    this.#apply(this.#test);
    this.#lastRemote = null;
  }

  /** Highlight the matches among lines that have entered the page. */
  mark(lines) {
    const found = lines.filter(({ line, stream, element }) =>
      element.classList.toggle("hit", stream !== "note" && (this.#test?.(stripEscapes(String(line))) ?? false)),
    );
    if (this.#test && !this.#remote) {
      const current = this.#hits[this.#hit];
      const hits = new Set([...this.#hits, ...found]);
      this.#hits = this.#log.list.lines.filter((line) => hits.has(line));
      this.#hit = this.#hits.indexOf(current);
      // The log has outgrown the page since the search began.
      if (!this.#hits.length && !this.#lastRemote && !this.#log.isWhole) this.restart();
    }
    this.#draw();
  }

  #apply(test) {
    this.#test = test;
    this.#hits = [];
    this.#hit = -1;
    this.#log.list.point(null);
    this.mark(this.#log.list.lines);
  }

  #showLastHit() {
    if (!this.#hits.length) {
      const pattern = compile(this.input.value);
      const test = this.#test;
      if (pattern) this.#apply((line) => test(line) || pattern.test(line));
    }
    if (this.#hits.length) this.#show(this.#hits.length - 1);
  }

  /** Ask the node until it has found more matches or has read the whole log, and show the first new match.
   *
   * The node searches only forwards, so `wantsLast` needs all matches. */
  async #fetchHits(remote) {
    const known = this.#hits.length;
    remote.isBusy = true;
    this.#draw();
    try {
      do {
        const page = await this.#log.pages.search(remote.text, remote.cursor);
        if (this.#remote !== remote) return;
        this.#hits.push(...page.matches.map(({ number }) => ({ number })));
        remote.cursor = page.next;
        const details = page.unsearched.map(({ detail }) => detail);
        remote.problem = [...new Set([remote.problem, ...details])].filter(Boolean).join("; ") || null;
        if (known === 0 && this.#hit < 0 && this.#hits.length) this.#show(0);
        this.#draw();
      } while (remote.cursor && (remote.wantsLast || this.#hits.length < known + 100));
    } catch (error) {
      remote.problem = error.message;
    }
    if (this.#remote !== remote) return;
    remote.isBusy = false;
    if (!this.#hits.length) this.#searchPage();
    else if (remote.wantsLast) this.#show(this.#hits.length - 1);
    else if (known) this.#show(known % this.#hits.length);
    remote.wantsLast = false;
    this.#draw();
  }

  #searchPage() {
    this.stop();
    this.#apply(this.#test);
    this.#showLastHit();
  }

  #handleKey(event) {
    if (event.key !== "Enter") return;
    event.preventDefault();
    this.#step(event.shiftKey ? -1 : 1);
  }

  #step(by) {
    const { length } = this.#hits;
    const remote = this.#remote;
    const passesFirst = this.#hit + by < 0;
    if (remote) remote.wantsLast = passesFirst && Boolean(remote.cursor);
    if (remote?.cursor && (passesFirst || this.#hit + by === length)) {
      if (!remote.isBusy) this.#fetchHits(remote);
    } else if (length) this.#show((Math.max(this.#hit, by < 0 ? 0 : -1) + by + length) % length);
    else if (!remote?.isBusy) this.restart();
  }

  #show(index) {
    this.#hit = index;
    this.#log.reveal(this.#hits[index]);
    this.#draw();
  }

  #draw() {
    setText(this.count, this.#test ? this.#describeHits() : "");
    this.result.classList.toggle("visually-hidden", !this.#test);
    for (const button of this.steps) button.hidden = this.#hits.length < 2;
  }

  #describeHits() {
    const { length } = this.#hits;
    const remote = this.#remote;
    if (remote?.isBusy && (!length || remote.wantsLast)) return "Searching…";
    if (!length) return `no line${this.#describeScope()}`;
    const position = this.#hit >= 0 ? `${this.#hit + 1} of ` : "";
    const total = remote?.cursor ? `${length}+ lines` : formatCount(length, "line");
    return position + total + this.#describeScope();
  }

  /** Say what the search has left out, or return "". */
  #describeScope() {
    const problem = this.#lastRemote?.problem ?? (this.#log.lacksLines ? "some output is missing" : null);
    if (problem) return ` (not searched in full: ${problem})`;
    if (this.#remote || this.#log.isWhole) return "";
    // The node has searched the whole log only for the plain text.
    if (this.#hits.length) return " of those shown";
    const text = this.input.value;
    return PATTERN_SIGNS.test(text) && compile(text) ? " has this text, and no shown line matches it as a pattern" : "";
  }
}

function compile(text) {
  try {
    return new RegExp(text, "i");
  } catch {
    return null;
  }
}

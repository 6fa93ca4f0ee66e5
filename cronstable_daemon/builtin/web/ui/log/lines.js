// The lines of a log that are in the page. A longer log is shown a part at a time.

import { renderAnsi } from "../ansi.js";
import { h, renderHidden, renderMessage, setChildren, setText } from "../dom.js";
import { formatClock, formatTime } from "../format.js";

export const MAX_LINES = 5_000;

export class LineList {
  #onAdded;
  /** Each is { run, number, stream, line, at, element }. A note has the stream "note" and no number. */
  lines = [];

  /** `onAdded` receives the lines that have entered the page. */
  constructor(name, onAdded) {
    this.#onAdded = onAdded;
    this.element = h("ol", { class: "lines", tabindex: "0", "aria-label": `Output of ${name}` });
  }

  /** Return the numbers of the first and the last line of `run`, or 0 for both. */
  getRange(run) {
    const isOfRun = (line) => line.number && line.run === run;
    return { first: this.lines.find(isOfRun)?.number ?? 0, last: this.lines.findLast(isOfRun)?.number ?? 0 };
  }

  /** Return the line of `run` with this number, or else the next one. */
  find(run, number) {
    return this.lines.find((line) => line.run === run && line.number >= number);
  }

  clear() {
    this.lines = [];
    setChildren(this.element);
  }

  /** Add lines at the end, and drop the excess at the start. */
  append(lines) {
    const fresh = lines.map(attachElement);
    this.#keepInPlace(this.lines.at(-1), () => {
      this.lines.push(...fresh);
      this.element.append(...fresh.map(({ element }) => element));
      for (const gone of this.lines.splice(0, Math.max(0, this.lines.length - MAX_LINES))) gone.element.remove();
    });
    this.#onAdded(fresh);
  }

  /** Add lines at the start, and drop the excess at the end. */
  prepend(lines) {
    const fresh = lines.map(attachElement);
    this.#keepInPlace(this.lines[0], () => {
      this.lines.unshift(...fresh);
      this.element.prepend(...fresh.map(({ element }) => element));
      for (const gone of this.lines.splice(MAX_LINES)) gone.element.remove();
    });
    this.#onAdded(fresh);
  }

  /** Remove the notes above the first line. */
  dropLeadingNotes() {
    while (this.lines[0]?.stream === "note") this.lines.shift().element.remove();
  }

  /** Outline one line, or none, and scroll to it. */
  point(line) {
    this.element.querySelector(".now")?.classList.remove("now");
    line?.element.classList.add("now");
    line?.element.scrollIntoView({ block: "center" });
  }

  /** Redraw all times after the time zone has changed. */
  refreshTimes() {
    for (const { at, element } of this.lines) {
      if (!at) continue;
      element.querySelector(".n").title = formatTime(at);
      setText(element.querySelector(".t"), formatClock(at));
    }
  }

  /** Make a change without moving the line `anchor` on the screen. */
  #keepInPlace(anchor, change) {
    const before = anchor?.element.getBoundingClientRect().top;
    change();
    if (anchor?.element.isConnected) this.element.scrollTop += anchor.element.getBoundingClientRect().top - before;
  }
}

/** Return a note in place of the lines `from` to `to`. */
export function createGap(from, to, hint) {
  return { stream: "note", line: `lines ${from} to ${to} are missing${hint ? `; ${hint}` : ""}` };
}

/** Return the lines of `run` with a note in each gap. They follow the line `after`, and precede `before` if given. */
export function fillGaps(lines, { run, after, before, hint }) {
  const filled = [];
  let last = after;
  for (const line of [...lines, ...(before ? [{ number: before }] : [])]) {
    if (line.number > last + 1) filled.push(createGap(last + 1, line.number - 1, hint));
    if (line.number !== before) filled.push({ ...line, run });
    last = line.number;
  }
  return filled;
}

function attachElement(entry) {
  const { number, stream, line, at } = entry;
  const element = h(
    "li",
    { class: `line s-${stream === "stderr" || stream === "note" ? stream : "stdout"}` },
    h("span", { class: "n", title: at ? formatTime(at) : null }, String(number ?? "")),
    h("span", { class: "t" }, at ? formatClock(at) : ""),
    stream === "stderr" ? renderHidden("stderr: ") : null,
    h("span", { class: "content" }, stream === "note" ? renderMessage(line) : renderAnsi(String(line))),
  );
  return { ...entry, element };
}

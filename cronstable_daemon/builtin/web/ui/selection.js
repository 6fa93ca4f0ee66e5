// The selected jobs, and the bar that acts on them together.

import { holdClicks } from "./clicks.js";
import { h, renderButton, setText } from "./dom.js";
import { formatCount } from "./format.js";

export class Selection {
  #names = new Set();
  #shown = [];
  #onChange;
  #count = h("b", { role: "status" });

  /** Each of the `commands` is an icon, a label, and a function that takes the names. */
  constructor(commands, onChange) {
    this.#onChange = onChange;
    /** A button for the view's toolbar, which shows while the bar does not. */
    this.start = renderButton(null, "Select all", () => this.#selectAll(), { quiet: true, hidden: true });
    this.bar = h(
      "div",
      { class: "selection", role: "group", "aria-label": "Selected jobs", hidden: true },
      this.#count,
      commands.map(([icon, text, act]) => renderButton(icon, text, () => act(...this.#names))),
      renderButton(null, "Select all", () => this.#selectAll(), { quiet: true }),
      renderButton(null, "Clear", () => this.#set([]), { quiet: true }),
    );
  }

  has(name) {
    return this.#names.has(name);
  }

  toggle(name) {
    if (!this.#names.delete(name)) this.#names.add(name);
    this.#set(this.#names);
  }

  /** Deselect the jobs that are not in `shown`, so that an action never affects a hidden job. */
  limitTo(shown) {
    this.#shown = shown;
    if (this.#names.size) this.#set(shown.filter((name) => this.has(name)));
    this.start.hidden = shown.length < 2;
  }

  #selectAll() {
    this.#set(this.#shown);
    this.bar.querySelector("button").focus({ preventScroll: true });
  }

  #set(names) {
    this.#names = new Set(names);
    const isEmpty = !this.#names.size;
    if (this.bar.hidden !== isEmpty) holdClicks(isEmpty ? undefined : this.bar); // it covers or uncovers rows
    this.bar.hidden = isEmpty;
    this.start.style.visibility = isEmpty ? "" : "hidden"; // it keeps its room, so that no row moves
    setText(this.#count, `${formatCount(this.#names.size, "job")} selected`);
    this.#onChange();
  }
}

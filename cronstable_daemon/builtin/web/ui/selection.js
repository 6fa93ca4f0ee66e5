// The selected jobs, and the bar that acts on them together.

import { nameSome } from "./dialogs.js";
import { h, renderButton, setText } from "./dom.js";
import { formatCount } from "./format.js";

const MAX_NAMED_HIDDEN = 2; // the bar must stay small on a phone

export class Selection {
  #names = new Set();
  #shown = new Set();
  #search = null;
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

  /** Take the jobs that the list shows. One that has left it is deselected, unless a new `search` has hidden it. */
  limitTo(shown, search = null) {
    const before = this.#shown;
    this.#shown = new Set(shown);
    const left = search === this.#search ? before.difference(this.#shown) : new Set();
    this.#search = search;
    if (this.#names.size) this.#set(this.#names.difference(left));
    this.start.hidden = shown.length < 2;
  }

  #selectAll() {
    this.#set(this.#names.union(this.#shown));
    this.bar.querySelector("button").focus({ preventScroll: true });
  }

  #set(names) {
    this.#names = new Set(names);
    const isEmpty = !this.#names.size;
    this.bar.hidden = isEmpty;
    this.start.style.visibility = isEmpty ? "" : "hidden"; // it keeps its room, so that no row moves
    const hidden = [...this.#names.difference(this.#shown)];
    const note = hidden.length ? ` (not in this list: ${nameSome(hidden, MAX_NAMED_HIDDEN)})` : "";
    setText(this.#count, `${formatCount(this.#names.size, "job")} selected${note}`);
    this.#onChange();
  }
}

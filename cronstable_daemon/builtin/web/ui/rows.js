// A virtual list: only the visible rows exist in the DOM. All rows have the same height.

const OVERSCAN_ROWS = 8; // extra rows above and below the viewport
const CLICK_DELAY_MS = 500;

/** Call `onEnter` when a pointer comes into `element`, and `onLeave` once it has left and has no click to send. */
export function watchPointer(element, onEnter, onLeave) {
  let timer;
  element.addEventListener("pointerenter", () => {
    clearTimeout(timer);
    onEnter();
  });
  element.addEventListener("pointerleave", ({ pointerType }) => {
    // A finger leaves before its click is sent, and that click goes to whatever is under it by then.
    if (pointerType === "mouse") onLeave();
    else timer = setTimeout(onLeave, CLICK_DELAY_MS);
  });
}

export class VirtualList {
  #body;
  #height;
  #make;
  #update;
  #items = [];
  #shown = new Map(); // key to { element, item }
  #drawScheduled = false;

  /** `body` holds the rows. `height()` returns the row height in px; `make` creates a row and `update` fills it. */
  constructor(body, { height, make, update }) {
    this.#body = body;
    this.#height = height;
    this.#make = make;
    this.#update = update;
    this.draw = this.draw.bind(this);
    for (const event of ["scroll", "resize"]) {
      window.addEventListener(event, () => this.scheduleDraw(), { passive: true });
    }
  }

  /** The items that currently have a row in the DOM. */
  get shown() {
    return [...this.#shown.values()].map(({ item }) => item);
  }

  /** Show `items`, each with a `key`. */
  set items(items) {
    this.#items = items;
    this.draw();
  }

  /** Draw with the next frame. */
  scheduleDraw() {
    if (this.#drawScheduled) return;
    this.#drawScheduled = true;
    requestAnimationFrame(() => {
      this.#drawScheduled = false;
      this.draw();
    });
  }

  draw() {
    if (!this.#body.isConnected) return;
    const height = this.#height();
    const top = -this.#body.getBoundingClientRect().top;
    const first = Math.max(0, Math.floor(top / height) - OVERSCAN_ROWS);
    const last = Math.min(this.#items.length, Math.ceil((top + window.innerHeight) / height) + OVERSCAN_ROWS);
    this.#body.style.height = `${this.#items.length * height}px`;
    const wanted = new Map();
    for (let index = first; index < last; index += 1) wanted.set(this.#items[index].key, index);
    // The row that has the focus stays while the list has it, so that the keyboard does not lose its place.
    const focused = document.activeElement;
    const [focusedKey] = [...this.#shown].find(([, row]) => row.element.contains(focused)) ?? [];
    if (focusedKey !== undefined && !wanted.has(focusedKey)) {
      const index = this.#items.findIndex((item) => item.key === focusedKey);
      if (index >= 0) wanted.set(focusedKey, index);
      else this.#body.closest("main").focus({ preventScroll: true });
    }
    for (const [key, row] of this.#shown) {
      if (wanted.has(key)) continue;
      row.element.remove();
      this.#shown.delete(key);
    }
    let before = null;
    for (const [key, index] of [...wanted].sort(([, a], [, b]) => a - b)) {
      const row = this.#ensureRow(key, this.#items[index]);
      row.element.style.transform = `translateY(${index * height}px)`;
      this.#update(row.element, row.item, index);
      const next = before === null ? this.#body.firstChild : before.nextSibling;
      if (row.element !== next) this.#body.insertBefore(row.element, next);
      before = row.element;
    }
    // An element loses the focus when it is moved.
    if (wanted.has(focusedKey) && focused !== document.activeElement) focused.focus({ preventScroll: true });
  }

  #ensureRow(key, item) {
    const row = this.#shown.get(key) ?? { element: this.#make(item) };
    row.item = item;
    this.#shown.set(key, row);
    return row;
  }

  /** Scroll to the item at `index` and focus the element in it that matches `selector`. */
  focus(index, selector) {
    const item = this.#items[index];
    if (!item) return;
    const top = this.#body.getBoundingClientRect().top + window.scrollY + index * this.#height();
    const margin = 150; // px covered by the fixed header
    if (top < window.scrollY + margin) window.scrollTo({ top: Math.max(0, top - margin) });
    else if (top + this.#height() > window.scrollY + window.innerHeight) {
      window.scrollTo({ top: top + 2 * this.#height() - window.innerHeight });
    }
    this.draw();
    this.#shown.get(item.key)?.element.querySelector(selector)?.focus({ preventScroll: true });
  }
}

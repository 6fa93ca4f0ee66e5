// The tags of jobs, and the menu that limits the views to one tag.

import { h, setChildren } from "./dom.js";
import { compareNames } from "./format.js";

/** There is one menu, which the open view puts into its toolbar. A site without tags does not see it. */
export class TagMenu {
  #model;
  #drawn = null;

  /** `choose` takes a tag, or "" for all jobs. */
  constructor(model, choose) {
    this.#model = model;
    const on = { change: () => choose(this.element.value) };
    this.element = h("select", { class: "tag-menu", "aria-label": "Filter by tag", hidden: true, on });
  }

  refresh() {
    const { jobs, tag: chosen } = this.#model;
    const found = new Set([...jobs.values()].flatMap((job) => job.tags ?? []));
    if (chosen) found.add(chosen); // A link may name a tag that no job has any more.
    const tags = [...found].sort(compareNames);
    const key = JSON.stringify([chosen, tags]);
    if (key === this.#drawn) return; // New options would close the open menu.
    this.#drawn = key;
    const options = tags.map((tag) => h("option", { value: tag }, `Tag: ${tag}`));
    setChildren(this.element, h("option", { value: "" }, "All tags"), options);
    this.element.value = chosen;
    this.element.hidden = !tags.length;
    this.element.classList.toggle("chosen", chosen !== "");
  }
}

/** Return a job's tags for a row of the table. They take no focus, because the keyboard has the menu. */
export function renderRowTags({ tags = [] }, choose) {
  const title = `Tags: ${tags.join(", ")}`;
  return tags.map((tag) => h("span", { class: "job-tag", title, on: { click: () => choose(tag) } }, tag));
}

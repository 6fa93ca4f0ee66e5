// Fetches parts of one run's log. Line numbers jump where the node has not kept lines.

import { jobPath } from "../api.js";

const PAGE_LINES = 1_000;
const MATCHES_PER_REQUEST = 1_000;

export class LogPages {
  #api;
  #name;
  #run;
  /** The node's latest word on why lines are missing, or null. */
  hint = null;
  /** Whether the lines come from the run's record or the archive, which have other numbers. */
  isSaved = false;

  constructor(api, name, run) {
    this.#api = api;
    this.#name = name;
    this.#run = run;
  }

  /** Return the lines that follow the number `after`. The node also limits the bytes of a page. */
  async fetchAfter(after, limit = PAGE_LINES) {
    const page = await this.#api.getOnce(this.#buildPath("page", { after, limit, saved: this.isSaved }));
    if (page.detail && !page.lines.length) throw new Error(page.detail);
    this.hint = page.detail ?? page.hint;
    // A saved line has only the time at which its run ended.
    return page.saved ? page.lines.map((line) => ({ ...line, at: null })) : page.lines;
  }

  /** Return the lines that precede the line `first`. An empty list means that none is kept. */
  async fetchBefore(first, limit = PAGE_LINES) {
    const after = Math.max(0, first - 1 - limit);
    const lines = await this.fetchAfter(after, limit);
    const earlier = lines.filter(({ number }) => number < first);
    const isCutShort = earlier.length > 0 && earlier.length < limit && lines.at(-1).number < first - 1;
    if (isCutShort) return this.fetchBefore(first, earlier.length);
    if (earlier.length || after === 0) return earlier;
    const kept = await this.#findLineBeforeGap(first, after);
    return kept === null ? [] : (await this.fetchAfter(kept - 1)).filter(({ number }) => number < first);
  }

  /** Return the line `wanted` with the lines around it. */
  async fetchAround(wanted) {
    const lines = await this.fetchAfter(Math.max(0, wanted - PAGE_LINES / 2));
    return lines.at(-1)?.number >= wanted ? lines : this.fetchAfter(wanted - 1);
  }

  /** Return a page of the lines that contain `text`, in any case. `cursor` is the `next` of the page before. */
  search(text, cursor) {
    const query = { text, ignore_case: true, limit: MATCHES_PER_REQUEST, ...(cursor ? { cursor } : {}) };
    return this.#api.getOnce(this.#buildPath("search", query));
  }

  /** Return the whole log as a Blob. */
  download() {
    return this.#api.blob(this.#buildPath("text", {}));
  }

  /** Return the last kept line before the gap that reaches from `missing` to `first`, or null. This bisects. */
  async #findLineBeforeGap(first, missing) {
    let kept = 0;
    for (let after = 0; kept < missing; after = Math.floor((kept + missing) / 2)) {
      const [line] = await this.fetchAfter(after, 1);
      if (line?.number < first) kept = line.number;
      else missing = after;
    }
    return kept || null;
  }

  #buildPath(route, query) {
    return jobPath(this.#name, `/logs/${route}?${new URLSearchParams({ run: this.#run, ...query })}`);
  }
}

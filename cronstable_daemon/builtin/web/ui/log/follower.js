// Decides when an open log moves on to a newer run. The news of that run may come before the shown run's last lines.

const MAX_TRIES = 4; // a balancer may choose a node that does not know the newest run yet
const WAIT_MS = 1_000; // for the end of the shown run, and between two tries

export class RunFollower {
  #reopen;
  #mayMove;
  #shown = new Set(); // the ids of the runs that the log has shown
  #shownRun = null;
  #shownStart = NaN; // when that run began, if it is known
  #stream = "opening"; // then "live", and then "ended"
  #wanted = null; // { run, start, tries }; one of the first two may be unknown
  #timer = null;

  /** `reopen` opens the stream of the newest run. `mayMove` returns false while the reader has stopped following. */
  constructor(reopen, mayMove) {
    this.#reopen = reopen;
    this.#mayMove = mayMove;
  }

  /** Note that the run with this id has started. */
  noteRun(run) {
    this.#want({ run, start: NaN });
  }

  /** Note the newest run in a job's entry. That covers the runs of other nodes, and missed events. */
  noteJob({ running_on: running, last_run: last }) {
    const newest = running?.at(-1) ?? last;
    if (!newest?.started_at || newest.confirmed) return;
    const start = Date.parse(newest.started_at);
    if (newest.run_id && newest.run_id === this.#shownRun) this.#shownStart = start; // The stream may not have it.
    // A single daemon gives its last run no id, so only the start can show that it is newer.
    if (newest.run_id || start > this.#shownStart) this.#want({ run: newest.run_id, start });
  }

  /** Note that the stream has begun a run, which is null if the job has none. */
  noteShown(run, startedAt) {
    this.#shown.add(run);
    this.#shownRun = run;
    this.#shownStart = run ? Date.parse(startedAt) : 0;
    this.#stream = "live";
    this.#followSoon();
  }

  /** Note that the stream has sent its last line. */
  noteEnd() {
    this.#stream = "ended";
    if (this.#wanted?.tries === 0) this.follow();
    else this.#followSoon();
  }

  /** Reopen the stream if a newer run is known, and return true if so. */
  follow() {
    this.stop();
    const wanted = this.#wanted;
    if (!wanted || this.#isPast(wanted) || this.#stream === "opening" || !this.#mayMove()) return false;
    // A node prefers its own active run, so further tries would only redraw that one.
    if (wanted.tries >= (this.#stream === "ended" ? MAX_TRIES : 1)) return false;
    wanted.tries += 1;
    this.#stream = "opening";
    this.#reopen();
    return true;
  }

  stop() {
    clearTimeout(this.#timer);
    this.#timer = null;
  }

  #want(found) {
    const isKnown = found.run ? found.run === this.#wanted?.run : found.start === this.#wanted?.start;
    if (isKnown || this.#isPast(found)) return;
    this.#wanted = { ...found, tries: 0 };
    if (this.#stream === "ended") this.follow();
    else this.#followSoon();
  }

  #followSoon() {
    if (this.#wanted) this.#timer ??= setTimeout(() => this.follow(), WAIT_MS);
  }

  #isPast({ run, start }) {
    return (Boolean(run) && this.#shown.has(run)) || start <= this.#shownStart;
  }
}

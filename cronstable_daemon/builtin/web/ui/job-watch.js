// Follows the jobs that an open dialog is about, and says how they have changed since it opened.

import { jobPath } from "./api.js";
import { nameSome } from "./dialogs.js";

// By aspect: the part of a job's entry, and the words for a change of it.
const ASPECTS = {
  command: [(job) => job.command, "has a new command"],
  params: [(job) => job.params, "has new parameters"],
  enabled: [(job) => job.enabled, "has been enabled or disabled"],
  paused: [(job) => job.paused, "has been paused or resumed"],
  muted: [(job) => job.muted, "has been muted or unmuted"],
  repairs: [(job) => job.to_repair ?? 0, "has more or less to repair"],
};

export class JobWatch {
  /** The `concurrencyPolicy` of the first job, or null while it is not known. */
  policy = null;
  #model;
  #api;
  #aspects;
  #first; // the entries by name when the dialog opened
  #fetched = null; // an `entry` that is newer than the model's, which it `replaces`

  /** `aspects` are the keys of ASPECTS that matter to the dialog. */
  constructor(model, api, names, aspects) {
    this.#model = model;
    this.#api = api;
    this.#aspects = aspects.map((aspect) => ASPECTS[aspect]);
    const known = names.filter((name) => model.jobs.has(name));
    this.#first = new Map(known.map((name) => [name, model.jobs.get(name)]));
  }

  /** The newest entries. A removed job keeps its first. */
  get jobs() {
    return [...this.#first].map(([name, first]) => this.#find(name) ?? first);
  }

  /** The node that gets the page's commands, or null behind a balancer. */
  get ownNode() {
    return this.#model.isBalanced ? null : (this.#model.summary?.node_name ?? null);
  }

  /** Call `onChange` after each change of the jobs, until `signal` aborts. */
  follow(onChange, signal) {
    const listener = ({ detail }) => ["jobs", "set"].includes(detail.change) && onChange();
    this.#model.addEventListener("change", listener, { signal });
  }

  /** Fetch the first job and its policy, because the model learns of a change only a moment later. */
  async fetch() {
    const [name] = this.#first.keys();
    if (name === undefined) return;
    const replaces = this.#model.jobs.get(name);
    // The command that follows shows any failure.
    const get = (path) => this.#api.get(jobPath(name, path)).catch(() => null);
    const [entry, definition] = await Promise.all([get(""), get("/definition")]);
    if (entry) this.#fetched = { entry, replaces };
    if (definition) this.policy = definition.jobs[0].keys.concurrencyPolicy ?? "Allow";
  }

  /** Return a sentence about the changes, or "" if there are none. */
  describeChanges() {
    const names = [...this.#first.keys()];
    const removed = names.filter((name) => !this.#find(name));
    const present = names.filter((name) => this.#find(name));
    const changes = [[removed, "has been removed"]];
    for (const [read, words] of this.#aspects) {
      const differs = (name) => JSON.stringify(read(this.#first.get(name))) !== JSON.stringify(read(this.#find(name)));
      changes.push([present.filter(differs), words]);
    }
    const texts = changes.filter(([jobs]) => jobs.length).map(([jobs, words]) => `${nameSubject(jobs)} ${words}`);
    return texts.length ? `Since this dialog opened, ${texts.join("; ")}.` : "";
  }

  #find(name) {
    const entry = this.#model.jobs.get(name);
    return entry && entry === this.#fetched?.replaces ? this.#fetched.entry : entry;
  }
}

function nameSubject(names) {
  return names.length === 1 ? names[0] : `each of ${nameSome(names)}`;
}

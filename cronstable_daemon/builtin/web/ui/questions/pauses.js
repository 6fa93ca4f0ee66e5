// The questions before jobs are paused or muted, and before a pause or a mute is shortened.

import { nameSome, showDialog } from "../dialogs.js";
import { h, renderHint, updateTree } from "../dom.js";
import { renderTime } from "../format.js";
import { describePause } from "../job/about.js";

const MAX_LISTED_PAUSES = 3;
const PAUSE_LENGTHS = [
  ["1 hour", 3600],
  ["4 hours", 14400],
  ["12 hours", 43200],
  ["1 day", 86400],
  ["1 week", 604800],
];

/** Ask for the length and note of a pause. `send` gets the request body.
 *
 * `blocked` is the promise of a text that names the jobs that stop too. `watch` has the jobs. */
export function askPause(name, blocked, mayProtect, watch, send) {
  const fields = createLengthFields();
  const protect = h("input", { type: "checkbox", id: "pause-protect" });
  const protectText = "Protect it, so that a limited token cannot shorten or resume it";
  const children = h("div", { role: "status" });
  const present = h("div");
  blocked.then((text) => text && children.append(h("p", { class: "note" }, `This also stops ${text}.`)));
  return showDialog({
    title: `Pause ${name}`,
    body: [
      renderHint("Scheduled runs are skipped during the pause. You can still start the job manually."),
      renderNames(watch.jobs),
      present,
      children,
      fields.elements,
      mayProtect ? h("label", { class: "check" }, protect, protectText) : null,
    ],
    yes: "Pause",
    watch,
    redraw: () => updateTree(present, renderPresentPauses(watch.jobs)),
    send,
    answer: () => ({ ...fields.read(), ...(protect.checked && { protect: true }) }),
  });
}

/** Ask for the length and note of a mute. `send` gets the request body. */
export function askMute(name, watch, send) {
  const fields = createLengthFields();
  const hint = "Runs go on, and their failures send no message. At the end, you are told what still fails.";
  return showDialog({
    title: `Mute ${name}`,
    body: [renderHint(hint), renderNames(watch.jobs), fields.elements],
    yes: "Mute",
    watch,
    send,
    answer: fields.read,
  });
}

function createLengthFields() {
  const length = h(
    "select",
    { autofocus: true, id: "pause-length" },
    PAUSE_LENGTHS.map(([text, seconds]) => h("option", { value: seconds }, text)),
  );
  const note = h("input", { id: "pause-note", maxlength: 500, placeholder: "optional reason", autocomplete: "off" });
  return {
    elements: [h("label", { for: "pause-length" }, "For"), length, h("label", { for: "pause-note" }, "Note"), note],
    read: () => ({
      durationSeconds: Number(length.value),
      ...(note.value.trim() ? { note: note.value.trim() } : {}),
    }),
  };
}

/** Name the jobs of a selection, because the list may not show all of them. */
function renderNames(jobs) {
  return jobs.length > 1 ? h("p", {}, `Jobs: ${nameSome(jobs.map((job) => job.name))}.`) : null;
}

/** Return a note for each pause that some of the jobs have. The protected ones come first. */
function renderPresentPauses(jobs) {
  const isProtected = (job) => Boolean(job.paused.protected_until);
  const paused = jobs.filter((job) => job.paused);
  const ordered = [...paused.filter(isProtected), ...paused.filter((job) => !isProtected(job))];
  const groups = [...Map.groupBy(ordered, (job) => describePause(job.paused))];
  const notes = groups.slice(0, MAX_LISTED_PAUSES).map(([pause, group]) => {
    const subject = `${nameSome(group.map((job) => job.name))} ${group.length === 1 ? "is" : "are"}`;
    const rule = isProtected(group[0]) && " Only somebody with access to all jobs can shorten a protected pause.";
    return h("p", { class: "note" }, `${subject} already paused ${pause}.`, rule);
  });
  const rest = groups.slice(MAX_LISTED_PAUSES).flatMap(([, group]) => group.map((job) => job.name));
  if (rest.length) notes.push(h("p", { class: "note" }, `Also paused: ${nameSome(rest)}.`));
  return notes;
}

// By command: what it shortens, the first word of the question, and the button that agrees.
const SHORTEN_WORDS = {
  pause: ["pause", "Shorten", "Shorten"],
  resume: ["pause", "End", "Resume anyway"],
  mute: ["mute", "Shorten", "Shorten"],
  unmute: ["mute", "End", "Unmute anyway"],
};

/** Ask whether to end the `pauses` or mutes early. They are the `shortens` of a dry run of the command `verb`. */
export function askShorten(verb, pauses) {
  const [noun, action, yes] = SHORTEN_WORDS[verb];
  const describe = ({ jobs, by, until, note, protected_until: isProtected }) => [
    h("b", {}, nameSome(jobs)),
    `: ${noun}d${by && ` by ${by}`} until `,
    until ? renderTime(until) : "further notice",
    `${note && ` (${note})`}${isProtected ? ", protected" : ""}`,
  ];
  return showDialog({
    title: `${action} ${pauses.length === 1 ? `this ${noun}` : `these ${noun}s`}?`,
    body: pauses.map((each) => h("p", {}, describe(each))),
    yes,
    danger: true,
    cautious: true,
  });
}

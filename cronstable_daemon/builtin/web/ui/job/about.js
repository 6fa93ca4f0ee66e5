// What a job's page begins with: its description, its tags, its pause, its maintenance window and its mute.

import { formatAddress, parseAddress } from "../address.js";
import { h, renderIcon } from "../dom.js";
import { formatCaller, formatTime } from "../format.js";

// A link ends before an invisible character, which could make it look like another address.
const LINK = /(\bhttps?:\/\/[^\s<>"`\p{C}]+)/iu;
const PUNCTUATION = ".,;:!?'*”’»。";
const OPENING_BRACKETS = { ")": "(", "]": "[", "}": "{" };

/** Return the elements for those of the five that the job has. */
export function renderAbout({ description, tags, paused, maintenance, muted }) {
  const parts = [
    description && h("p", { class: "description block" }, renderLinks(description.trim())),
    tags?.length && h("p", { class: "tag-links" }, tags.map(renderTagLink)),
    paused && renderPause(paused, "paused", "Paused"),
    maintenance && renderWindow(maintenance),
    muted && renderPause(muted, "muted", "Muted"),
  ];
  return parts.filter(Boolean);
}

/** Describe a pause or a mute, such as "until resumed by ops: new disks". */
export function describePause({ until, by, caller, note, protected_until: protectedUntil }) {
  const who = caller ? formatCaller(caller, by) : by;
  const parts = [
    `until ${until ? formatTime(until) : "resumed"}`,
    who && ` by ${who}`,
    note && `: ${note}`,
    protectedUntil && (protectedUntil === until ? " (protected)" : ` (protected until ${formatTime(protectedUntil)})`),
  ];
  return parts.filter(Boolean).join("");
}

function renderPause(pause, icon, word) {
  const text = renderLinks(describePause(pause));
  return h("p", { class: "note pause" }, renderIcon(icon), " ", h("b", {}, word), " ", text);
}

function renderWindow({ window: name, until, pauses }) {
  const effect = pauses ? "Its runs wait for the end." : "Its runs go on.";
  const text = `${name} until ${formatTime(until)}. ${effect} To end it early, edit it in the files.`;
  return h("p", { class: "note pause" }, renderIcon("paused"), " ", h("b", {}, "Maintenance window"), " ", text);
}

function renderTagLink(tag) {
  const zone = parseAddress().options.get("zone");
  const href = formatAddress("#/jobs", new URLSearchParams(zone ? { tag, zone } : { tag }));
  return h("a", { class: "job-tag", href, title: "Show the jobs with this tag" }, tag);
}

/** Return the children for a user's text. Its http and https addresses become links, and the rest stays text. */
export function renderLinks(text) {
  return text.split(LINK).flatMap((piece, index) => {
    if (index % 2 === 0) return piece;
    const href = trimAddress(piece);
    if (!URL.canParse(href)) return piece;
    return [h("a", { href, target: "_blank", rel: "noopener noreferrer" }, href), piece.slice(href.length)];
  });
}

/** Remove the punctuation of the surrounding sentence. A bracket stays if the address has opened it. */
function trimAddress(text) {
  let address = text;
  while (PUNCTUATION.includes(address.at(-1)) || endsWithSpareBracket(address)) address = address.slice(0, -1);
  return address;
}

function endsWithSpareBracket(address) {
  const closing = address.at(-1);
  return closing in OPENING_BRACKETS && address.split(closing).length > address.split(OPENING_BRACKETS[closing]).length;
}

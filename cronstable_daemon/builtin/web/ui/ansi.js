// Renders ANSI colours and text styles in job output. All other escape sequences are removed.

import { h } from "./dom.js";

// These are the rules of model/printable.py, by which the node searches.
// ESCAPE matches colours and cursor movements, titles and links, and other escape sequences.
const ESCAPE = /\x1b\[([0-?]*)[ -/]*([@-~])|\x1b[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[ -/]*[0-~]/g;
const CONTROL = /[\x00-\x08\x0b-\x1f\x7f-\x9f]/g;

/** Return the last state of a line in which each carriage return begins a new one. A blank state erases nothing. */
function redraw(line) {
  if (!line.includes("\r")) return line;
  const states = line.split("\r").filter(Boolean);
  return states.findLast((state) => stripEscapes(state).trim()) ?? states.at(-1) ?? "";
}

/** Return the line without escape sequences and control characters. */
export function stripEscapes(line) {
  return redraw(line).replace(ESCAPE, "").replace(CONTROL, "");
}

/** Return the line as a list of strings and styled spans. */
export function renderAnsi(printed) {
  const line = redraw(printed);
  if (!line.includes("\x1b")) return [line.replace(CONTROL, "")];
  const out = [];
  let style = {};
  let from = 0;
  const push = (piece) => {
    const text = piece.replace(CONTROL, "");
    if (!text) return;
    const classes = [
      style.fg && `fg${style.fg}`,
      style.bold && "bold",
      style.faint && "faint",
      style.italic && "italic",
      style.underline && "underline",
    ];
    const names = classes.filter(Boolean).join(" ");
    out.push(names ? h("span", { class: names }, text) : text);
  };
  for (const match of line.matchAll(ESCAPE)) {
    push(line.slice(from, match.index));
    from = match.index + match[0].length;
    if (match[2] === "m") style = applyCodes(style, match[1]);
  }
  push(line.slice(from));
  return out;
}

function applyCodes(before, parameters) {
  const style = { ...before };
  const codes = parameters.split(";").map(Number);
  for (let index = 0; index < codes.length; index += 1) {
    const code = codes[index];
    if (code === 0) for (const key of Object.keys(style)) delete style[key];
    else if (code === 1) style.bold = true;
    else if (code === 2) style.faint = true;
    else if (code === 3) style.italic = true;
    else if (code === 4) style.underline = true;
    else if (code === 22) style.bold = style.faint = false;
    else if (code >= 30 && code <= 37) style.fg = code - 30 || 8;
    else if (code >= 90 && code <= 97) style.fg = code - 90 || 8;
    else if (code === 39) style.fg = 0;
    else if (code === 38 || code === 48) index += codes[index + 1] === 5 ? 2 : 4; // skip 256-colour and RGB codes
  }
  return style;
}

// A run's lines, and the incidents that share an error.

import assert from "node:assert/strict";
import { test } from "node:test";

import { stripEscapes } from "../../cronstable_daemon/builtin/web/ui/ansi.js";
import { findSharedError, groupIncidents } from "../../cronstable_daemon/builtin/web/ui/incidents/facts.js";
import { fillGaps } from "../../cronstable_daemon/builtin/web/ui/log/lines.js";

function createIncident(name, error, cause = "failed: exit 1") {
  return { name, cause, last: { run_id: name }, output: error === null ? null : { error } };
}

test("colours and window titles are left out of plain text", () => {
  assert.equal(stripEscapes("\x1b[1;31mfailed\x1b[0m\x1b]0;title\x07 twice"), "failed twice");
});

test("each gap between the lines gets a note", () => {
  const lines = [5, 6, 9].map((number) => ({ number, line: `${number}` }));
  const filled = fillGaps(lines, { run: "r", after: 2, before: 12 }).map(({ line }) => line);
  const gap = (range) => `lines ${range} are missing`;
  assert.deepEqual(filled, [gap("3 to 4"), "5", "6", gap("7 to 8"), "9", gap("10 to 11")]);
});

test("errors that differ only in a time, a duration or the job's name form one group", () => {
  const groups = groupIncidents([
    createIncident("us", "08:00:02 us: no answer after 31 s"),
    createIncident("eu", "08:00:01 eu: no answer after 30 s"),
    createIncident("killed", "08:00:01 killed: no answer after 30 s", "failed: signal 9"),
    createIncident("not-found", "status 404"),
    createIncident("broken", "status 500"),
    createIncident("unread-1", null),
    createIncident("unread-2", null),
  ]);
  const names = groups.map((group) => group.map(({ name }) => name).join(" "));
  assert.deepEqual(names, ["eu us", "killed", "not-found", "broken", "unread-1", "unread-2"]);
  assert.equal(findSharedError(groups[0]), "…: no answer after … s");
});

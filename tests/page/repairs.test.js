// The rows of To repair, while work is undone and while it is repaired.

import assert from "node:assert/strict";
import { test } from "node:test";

import { findOpenRepair } from "../../cronstable_daemon/builtin/web/ui/health.js";
import { describePlanChange } from "../../cronstable_daemon/builtin/web/ui/incidents/plan-change.js";
import { IncidentReader } from "../../cronstable_daemon/builtin/web/ui/incidents/reader.js";
import { Model } from "../../cronstable_daemon/builtin/web/ui/model.js";

const night = (day) => `2027-01-0${day}T02:00:00+00:00`;
const attempt = (day, more) => ({ scheduled_at: night(day), node: "a", ...more });

function createSeries(from, to, blocker, node = null) {
  const root = blocker ? { job: blocker, scheduled_at: night(from) } : null;
  return { first: night(from), last: night(to), count: to - from + 1, text: "missed", blocked_by: root, node };
}

function createJob(name, series, more) {
  const count = more?.to_repair ?? series.reduce((sum, each) => sum + each.count, 0);
  const incident = { word: "missed", scheduled_at: series.at(-1).last, skip_reason: "downtime" };
  return { name, health: "missed", incident, to_repair: count, undone: { count, series }, ...more };
}

/** Return a text for each row, with the counts of its own work and of its children. */
function listRows(...jobs) {
  const model = new Model(new EventTarget());
  model.jobs = new Map(jobs.map((job) => [job.name, job]));
  model.contact.ok = false; // No output is read.
  const describeChild = ({ name, count, isWaiting }) => `${name} ${count}${isWaiting ? " waiting" : ""}`;
  const describe = ({ name, count, cause, children }) => [`${name} ${count} ${cause}`, ...children.map(describeChild)];
  return new IncidentReader(model).listGroups().flat().map((row) => describe(row).join(", "));
}

test("the nights that a chain has missed are counted for each job", () => {
  const children = ["transform", "load"].map((name) => createJob(name, [createSeries(1, 3, "extract")]));
  assert.deepEqual(listRows(createJob("extract", [createSeries(1, 3)]), ...children), [
    "extract 3 missed, transform 3, load 3",
  ]);
});

test("a child's own work has a row, and the times that the node does not list count too", () => {
  const rows = listRows(
    createJob("extract", [createSeries(2, 3)], { to_repair: 7 }),
    createJob("transform", [createSeries(1, 1), createSeries(2, 3, "extract")], { to_repair: 8 }),
    createJob("load", [createSeries(1, 1, "transform"), createSeries(2, 3, "transform")]),
  );
  assert.deepEqual(rows, ["extract 7 missed, transform 7, load 2", "transform 1 missed, load 1"]);
});

for (const [when, series, more, cause] of [
  ["its rerun runs", createSeries(1, 1), { running_on: [attempt(1)] }, "1 running"],
  ["its rerun waits", createSeries(1, 1), { waiting: [attempt(1)] }, "1 waiting"],
  ["one runs and one waits", createSeries(1, 2), { running_on: [attempt(1)], waiting: [attempt(2)] }, "2 running"],
  ["only one of two runs", createSeries(1, 2), { running_on: [attempt(1), attempt(1)] }, "2 missed"],
  ["unlisted times remain", createSeries(1, 1), { running_on: [attempt(1)], to_repair: 2 }, "2 missed"],
  ["another night runs", createSeries(1, 1), { running_on: [attempt(2)] }, "1 missed"],
  ["a run has no time", createSeries(1, 1), { running_on: [{ scheduled_at: null }] }, "1 missed"],
  ["a run has parameters", createSeries(1, 1), { running_on: [attempt(1, { params: { a: "b" } })] }, "1 missed"],
  ["another node runs", createSeries(1, 1, null, "b"), { running_on: [attempt(1)] }, "1 missed"],
  ["its rerun is stuck", createSeries(1, 1), { running_on: [attempt(1)], health: "stuck" }, "1 missed"],
]) {
  test(`a row says "${cause}" if ${when}`, () => {
    assert.deepEqual(listRows(createJob("extract", [series], more)), [`extract ${cause}`]);
  });
}

test("a job's page follows the run that repairs it", () => {
  const series = createSeries(1, 1);
  assert.equal(findOpenRepair(createJob("extract", [series], { running_on: [attempt(1)] })), null);
  assert.equal(findOpenRepair(createJob("extract", [series], { running_on: [attempt(2)] })), series);
});

test("a plan says what has happened since it was shown", () => {
  const [parent, child] = ["extract", "load"].map((job) => ({ job, scheduled_at: night(1), status: "failure" }));
  const shown = { occurrences: [parent, child] };
  const compare = (occurrences, spared) => describePlanChange(shown, { occurrences, spared });
  const dismissed = { ...parent, cause: "dismissed", text: "dismissed by ops: not needed" };
  assert.equal(compare([{ ...parent, attempt: 4 }, child]), null);
  assert.equal(compare([{ ...parent, status: "pending" }]), "extract for 2027-01-01 02:00 UTC was started again");
  assert.equal(compare([dismissed]), "extract for 2027-01-01 02:00 UTC was dismissed by ops: not needed");
  assert.equal(compare([parent], [{ ...child, status: "success" }]), "load for 2027-01-01 02:00 UTC has succeeded");
});

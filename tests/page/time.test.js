// Times and periods, for a reader in a zone whose clocks change.

import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { auditPath, listEdges } from "../../cronstable_daemon/builtin/web/ui/audit/periods.js";
import {
  formatAge,
  formatDuration,
  formatTime,
  now,
  syncClock,
  useUtc,
} from "../../cronstable_daemon/builtin/web/ui/format.js";
import { groupByDay, parseCalendar } from "../../cronstable_daemon/builtin/web/ui/planning.js";

process.env.TZ = "Europe/Berlin";
const HOUR_MS = 3_600_000;

afterEach(() => useUtc(true));

test("a time has its zone, and seconds only if there are any", () => {
  assert.equal(formatTime("2027-07-01T22:00:00Z"), "2027-07-01 22:00 UTC");
  useUtc(false);
  assert.equal(formatTime("2027-07-01T22:00:05Z"), "2027-07-02 00:00:05 CEST");
  assert.equal(formatTime("never"), "never");
});

test("a duration has at most two units", () => {
  const seconds = [null, 0.057, 3.24, 250, 3_601, 90_061];
  assert.deepEqual(seconds.map(formatDuration), ["–", "57 ms", "3.2 s", "4 min 10 s", "1 h", "1 d 1 h"]);
});

test("an age follows the node's clock, and not the browser's", (context) => {
  context.mock.timers.enable({ apis: ["Date"], now: Date.parse("2027-01-01T08:00:00Z") });
  syncClock("2027-01-01T09:00:00Z", Date.now());
  assert.equal(formatAge("2027-01-01T08:56:30Z"), "3 min ago");
  syncClock("2027-01-01T07:59:59Z", Date.now() - 2_000); // The request took longer than the difference.
  assert.equal(now(), Date.now());
});

for (const [kind, end, first, cells, hours] of [
  ["day", "2027-03-28", "2027-03-27T23:00Z", 23, 23],
  ["day", "2027-10-31", "2027-10-30T22:00Z", 25, 25],
  ["week", "2027-11-01", "2027-10-25T22:00Z", 7, 169],
  ["month", "2027-04-01", "2027-03-02T23:00Z", 30, 719],
]) {
  test(`the columns of the ${kind} up to ${end} follow the clock change`, () => {
    useUtc(false);
    const edges = listEdges(kind, end, 0);
    assert.equal(edges[0], Date.parse(first));
    assert.equal(edges.length - 1, cells);
    assert.equal(edges.at(-1) - edges[0], hours * HOUR_MS);
  });
}

for (const [at, expected] of [
  ["2027-03-27T22:30:00Z", "03-27 03-28 03-29 03-30 03-31 04-01 04-02"],
  ["2027-10-29T22:30:00Z", "10-30 10-31 11-01 11-02 11-03 11-04 11-05"],
]) {
  test(`the week from ${at} has seven days, although the clocks change`, (context) => {
    context.mock.timers.enable({ apis: ["Date"], now: Date.parse(at) });
    useUtc(false);
    const days = groupByDay([], 200).days.map(([day]) => day.slice(5));
    assert.equal(days.join(" "), expected);
  });
}

test("a calendar's folded and escaped names are read whole", () => {
  const lines = ["BEGIN:VEVENT", "DTSTART:20270101T080000Z", "SUMMARY:a\\,b: ", " c", "END:VEVENT"];
  assert.deepEqual(parseCalendar(lines.join("\r\n")), [["a,b: c", Date.parse("2027-01-01T08:00Z")]]);
});

test("a job's name stays text in the request for its account", () => {
  const query = new URL(auditPath(["a&to=1", "b#"], 1_999), "http://localhost").searchParams;
  assert.deepEqual(query.getAll("job"), ["a&to=1", "b#"]);
  assert.deepEqual([query.get("from"), query.get("to")], ["1", null]);
});

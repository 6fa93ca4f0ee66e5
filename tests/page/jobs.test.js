// Finding and ordering jobs, and what a caller may do with them.

import assert from "node:assert/strict";
import { test } from "node:test";

import { listChains } from "../../cronstable_daemon/builtin/web/ui/audit/cells.js";
import { Rights } from "../../cronstable_daemon/builtin/web/ui/rights.js";
import { createMatcher, createSearch } from "../../cronstable_daemon/builtin/web/ui/search.js";

const JOBS = [
  { name: "Billing-eu", schedule: "0 2 * * *", command: "bill --region eu", tags: ["finance"] },
  { name: "billing-us", schedule: "*/5 * * * *", command: "bill --region us" },
  { name: "backup[1]", schedule: "@daily", command: "pg_dump", description: "The Orders" },
];

for (const [text, names] of [
  ["", ["Billing-eu", "billing-us", "backup[1]"]],
  ["billing-*", ["Billing-eu", "billing-us"]],
  ["bill finance", ["Billing-eu"]],
  ["orders", ["backup[1]"]],
  ["backup[1]", ["backup[1]"]],
  ["*/5", ["billing-us"]],
  ["*-[!e]?", ["billing-us"]],
  ["finance us", []],
]) {
  test(`the search for "${text}"`, () => {
    const found = JOBS.filter(createSearch(text)).map((job) => job.name);
    assert.deepEqual(found, names);
  });
}

test("a pattern with many stars ends on a long name", () => {
  assert.equal(createMatcher("*a".repeat(50) + "b")("a".repeat(500)), false);
});

test("a chain lists each job once, after all of its parents", () => {
  const parents = { report: ["job-10", "clean"], clean: ["job-2"], "job-10": [], "job-2": [], alone: ["hidden"] };
  const chains = listChains(Object.entries(parents).map(([name, parents]) => ({ name, parents })));
  const listed = chains.map((chain) => chain.map(({ job, depth }) => `${job.name}:${depth}`).join(" "));
  assert.deepEqual(listed, ["alone:0", "job-2:0 clean:1 job-10:0 report:2"]);
});

for (const [caller, expected] of [
  [null, ["mayView"]],
  [{ scopes: ["state"] }, ["mayView"]],
  [{ scopes: ["start"] }, ["mayStart"]],
  [{ scopes: ["control"], jobs: ["billing-*"] }, ["mayView", "mayStart", "mayControl"]],
  [{ scopes: ["control"] }, ["mayView", "mayStart", "mayControl", "mayProtect"]],
]) {
  test(`the rights of ${JSON.stringify(caller)}`, () => {
    const rights = new Rights(caller);
    const granted = ["mayView", "mayStart", "mayControl", "mayProtect"].filter((right) => rights[right]);
    assert.deepEqual(granted, expected);
  });
}

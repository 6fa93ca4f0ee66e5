// When an open log moves on to a newer run.

import assert from "node:assert/strict";
import { test } from "node:test";

import { RunFollower } from "../../cronstable_daemon/builtin/web/ui/log/follower.js";

const minute = (number) => `2027-01-01T02:0${number}:00+00:00`;

/** Return a follower whose log shows the active run "old". */
function open(context) {
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const log = { reopened: 0, isFollowing: true, wait: () => context.mock.timers.tick(60_000) };
  const follower = new RunFollower(
    () => (log.reopened += 1),
    () => log.isFollowing,
  );
  follower.noteShown("old", minute(1));
  return [follower, log];
}

test("a run that starts before the shown one's last line follows that line", (context) => {
  const [follower, log] = open(context);
  follower.noteRun("new");
  assert.equal(log.reopened, 0);
  follower.noteEnd();
  assert.equal(log.reopened, 1);
  follower.noteShown("new", minute(2));
  follower.noteJob({ running_on: [{ run_id: "older", started_at: minute(0) }] });
  follower.noteEnd();
  log.wait();
  assert.equal(log.reopened, 1);
});

test("a run beside the shown one is followed once the reader follows again", (context) => {
  const [follower, log] = open(context);
  log.isFollowing = false;
  follower.noteRun("new");
  log.wait();
  assert.equal(log.reopened, 0);
  log.isFollowing = true;
  assert.equal(follower.follow(), true);
});

test("a run without an event and an id is known by its start", (context) => {
  const [follower, log] = open(context);
  follower.noteShown("live", null);
  follower.noteJob({ running_on: [{ run_id: "live", started_at: minute(1) }] });
  follower.noteEnd();
  follower.noteJob({ last_run: { started_at: minute(1) } });
  follower.noteJob({ last_run: { started_at: minute(2), confirmed: true } });
  assert.equal(log.reopened, 0);
  follower.noteJob({ last_run: { started_at: minute(2) } });
  assert.equal(log.reopened, 1);
});

for (const [state, tries] of [
  ["active", 1],
  ["ended", 4],
]) {
  test(`a node that keeps sending an ${state} run gets a limited number of tries`, (context) => {
    const [follower, log] = open(context);
    for (let round = 0; round < 10; round++) {
      follower.noteRun("new");
      follower.noteShown("old", minute(1));
      if (state === "ended") follower.noteEnd();
      log.wait();
    }
    assert.equal(log.reopened, tries);
  });
}

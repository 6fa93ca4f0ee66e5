"""All that the judge lets pass. An excuse returns True if it applies, and its docstring says why it is one."""

from itertools import pairwise

from cronstable.engine.retry.rules.decisions import TAKEOVER_GRACE
from tests.fates.evidence import AMNESIA, LOG_FAULTS, STATE_FAULTS, Run, is_due
from tests.fates.plan import TTL, WINDOW

WRITE_TIME = 0.6
"""The seconds that a daemon may take to store a result. It postpones the ends of a burst by half a second."""
REOPEN_TIME = 16
"""The longest time between two tries to reopen the state store."""
NOTICE_TIME = 3
"""The seconds after which a daemon has noticed a corrected clock. It does so when its next job is due."""
SCAN_TIME = 61
"""The longest time between two searches of a shared store for the retries of other nodes."""
BRIDGED = TTL / 2
"""The seconds of silence after which no other node may take a daemon for dead. Its last word is up to a poll older."""
NO_LOG = frozenset({*LOG_FAULTS, *AMNESIA, "freeze"})


def _any_of(*candidates):
    """Return a function that names the first of the excuses that applies, or returns None."""
    return lambda *arguments: next((each.__name__ for each in candidates if each(*arguments)), None)


def _list_spells(evidence, life, kinds):
    return [(each.start, each.end) for each in evidence.find_episodes(kinds, life.start, life.end, life.node)]


def _is_covered(start, end, spells):
    """Return True if the spells leave no time for a write between two times."""
    for begin, finish in sorted(spells):
        if begin <= start + WRITE_TIME:
            start = max(start, finish)
    return end <= start + WRITE_TIME


def _list_spells_without_state(evidence, life):
    outages = _list_spells(evidence, life, STATE_FAULTS)
    spells = [(start, end + min(REOPEN_TIME, 2 + end - start)) for start, end in outages]
    return spells + _list_spells(evidence, life, {"freeze"})


def _ended_without_state(evidence, life, since):
    """Return True if a daemon has ended, and could not write to a state store from ``since`` on."""
    spells = _list_spells_without_state(evidence, life)
    return life.end < evidence.end and (not evidence.has_state or _is_covered(since, life.end, spells))


def _ended_without_log(evidence, life, since):
    """Return True if a daemon has ended, and nothing that it knew from ``since`` on is in the claim log."""
    spells = [(start, end + 2) for start, end in _list_spells(evidence, life, LOG_FAULTS)]
    spells += _list_spells(evidence, life, {"freeze"})
    return life.end < evidence.end and (_is_covered(since, life.end, spells) or evidence.has_forgotten(since))


def _get_time(fate):
    return fate.start if isinstance(fate, Run) else fate.made


def _had_steady_leader(track, at):
    """Return True if a daemon had the job, and led with a right clock, from shortly before to shortly after a time."""
    return any(
        life.led(at - 1, at + 1)
        and track.evidence.is_well(life, at - 1, at + 1, apart_from=STATE_FAULTS - LOG_FAULTS)
        and all(is_due(jobs, track.job.name, at) for jobs in life.get_configs(at - 1, at + 1))
        for life in track.lives
    )


# -- a second start


def prefer_leader_without_store(evidence, first, second):
    """A ``PreferLeader`` job starts without a claim on each node that cannot reach the store."""
    unclaimed = (run for run in (first, second) if not run.claimed)
    cut_off = any(evidence.find_episodes(NO_LOG, run.start - TTL, run.start, run.life.node) for run in unclaimed)
    return (
        evidence.is_elected(first.job)
        and first.job.policy == "PreferLeader"
        and first.life is not second.life
        and cut_off
    )


def rollback_forgot_the_claim(evidence, first, second):
    """Promise 8: a store that went back in time can repeat what it forgot."""
    rollbacks = evidence.find_episodes({"rollback"}, first.start - 1, second.start)
    return first.claimed and any(each.end - each.amount <= first.start for each in rollbacks)


def early_start_on_lost_log(evidence, first, second):
    """A new log cannot know that a fast clock had started an occurrence that was still to come."""
    losses = evidence.find_episodes({"new-store"}, first.start, second.start)
    return first.claimed and first.life is not second.life and any(each.end < first.at for each in losses)


def start_was_never_stored(evidence, first, second):
    """Without a claim, only the state store remembers a start. The daemon ended before it could write there.

    A start on time does not wait for the store, and nor does a retry by default. A catch-up does, so it has no excuse.
    """
    is_local = not evidence.is_claimed(first.job) and first.life is not second.life
    is_repeat = (
        (second.catch_up and not first.catch_up)
        or second.attempt > 0
        or bool(evidence.find_episodes({"clock"}, first.start, second.start, first.life.node))
    )
    return is_local and is_repeat and _ended_without_state(evidence, first.life, first.start)


def both_stores_lack_the_start(evidence, first, second):
    """The log was lost, and the leader before it could store the start. Both stores look as if it had died earlier."""
    is_lost = first.claimed and bool(evidence.find_episodes({"new-store"}, first.start, second.start))
    is_repeat = first.life is not second.life and (second.catch_up or second.attempt > 0) and evidence.has_state
    return is_lost and is_repeat and _ended_without_state(evidence, first.life, first.start)


def early_start_was_unreadable(evidence, first, second):
    """Only the state store knows that a fast clock has started an occurrence. The next daemon could not read it."""
    is_early = not evidence.is_claimed(first.job) and first.life is not second.life and first.start < first.at
    return is_early and _is_covered(second.life.start, second.start, _list_spells_without_state(evidence, second.life))


def early_start_by_former_leader(evidence, first, second):
    """Without claims, a leader does not ask what its predecessor started. Their clocks differed."""
    is_best_effort = evidence.is_elected(first.job) and not evidence.is_claimed(first.job)
    is_on_time = not (second.catch_up or second.attempt) and first.clock_error > second.clock_error
    return is_best_effort and is_on_time and first.life.node != second.life.node


for_second_start = _any_of(
    prefer_leader_without_store,
    rollback_forgot_the_claim,
    early_start_on_lost_log,
    start_was_never_stored,
    both_stores_lack_the_start,
    early_start_was_unreadable,
    early_start_by_former_leader,
)

# -- a wrong row, or a second fate


def written_by_fast_clock(evidence, row):
    """Promise 6: what a fast clock wrote about times to come must not keep them from running."""
    fast = evidence.find_episodes({"clock"}, row.made - 1, row.made, row.life.node)
    return row.until > row.made and any(each.amount > 0 for each in fast)


def one_was_written_by_fast_clock(track, row, other):
    """Promise 6: such a row gives way to the real fate."""
    return any(written_by_fast_clock(track.evidence, each) for each in (row, other) if not isinstance(each, Run))


def started_after_step_back(track, row, other):
    """Promise 6: a clock that goes wrong cannot be told from one that is corrected, so the row gives way here too."""
    return isinstance(other, Run) and not other.claimed and other.clock_error < 0 and row.made < other.start


def one_is_unknown(track, row, other):
    """Where no store could tell whether an occurrence ran, the row says so. That contradicts no other fate."""
    evidence = track.evidence

    def was_hidden(fate, unknown):
        if not (evidence.has_shared_state or (evidence.has_state and fate.life.node == unknown.life.node)):
            return True
        if getattr(fate, "clock_error", 0):
            # The store files a run under the time that its daemon's clock showed.
            return True
        stored, asked = _get_time(fate), unknown.made
        spells = [each for life in (fate.life, unknown.life) for each in _list_spells_without_state(evidence, life)]
        return _is_covered(stored, min(asked, fate.life.end), spells) or _is_covered(asked - 1, asked, spells)

    pairs = ((row, other), (other, row))
    return any(getattr(one, "reason", None) == "fate-unknown" and was_hidden(two, one) for one, two in pairs)


def decided_without_the_log(track, row, other):
    """A node that cannot reach the store decides a ``PreferLeader`` job itself, and the leader does not learn of it."""
    cut_off = (
        track.evidence.find_episodes(NO_LOG, _get_time(each) - TTL, _get_time(each), each.life.node)
        for each in (row, other)
        if not getattr(each, "claimed", False)
    )
    return track.elected and track.job.policy == "PreferLeader" and row.life is not other.life and any(cut_off)


def first_fate_was_forgotten(track, row, other):
    """Promise 8: a store that went back in time can decide again what it forgot. A new one can repeat a skip."""
    first, second = sorted(map(_get_time, (row, other)))
    rollbacks = track.evidence.find_episodes({"rollback"}, first, second)
    is_lost = not track.evidence.has_shared_state and bool(track.evidence.find_episodes({"new-store"}, first, second))
    is_same = is_lost and row.reason == getattr(other, "reason", None)
    return track.claimed and (is_same or any(each.end - each.amount <= first for each in rollbacks))


def skipped_after_unstored_start(track, row, other):
    """The next daemon cannot tell a downtime from a time in which its predecessor could not store its starts."""
    is_local = isinstance(other, Run) and not track.claimed and row.life is not other.life
    return is_local and _ended_without_state(track.evidence, other.life, other.start)


def uptime_was_never_stored(track, row):
    """Likewise, if the store was back for a moment between two of the predecessor's tries to reopen it."""
    lives = [life for life in track.lives if life.start < row.at < life.end and life is not row.life]
    is_local = row.reason == "downtime" and track.evidence.has_state and not track.claimed
    return is_local and any(_ended_without_state(track.evidence, life, row.at) for life in lives)


def skipped_by_another_node(track, row, other):
    """Without claims, each node decides for itself. One that cannot run the job writes a row for its own skip."""
    skips = (each for each in (row, other) if getattr(each, "reason", None) in ("no-quorum", "paused"))
    is_follower = any(not each.life.led(each.made - 1, each.made + 1) for each in skips)
    return track.is_best_effort and row.life is not other.life and is_follower


def handover_found_later(track, row):
    """Without claims, a handover leaves no row. A later leader may find the hole, and cannot know its cause."""
    return row.reason in ("downtime", "fate-unknown") and due_during_handover(track, row.at)


for_wrong_row = _any_of(written_by_fast_clock)
for_wrong_reason = _any_of(uptime_was_never_stored, handover_found_later)
for_second_fate = _any_of(
    one_was_written_by_fast_clock,
    started_after_step_back,
    one_is_unknown,
    decided_without_the_log,
    first_fate_was_forgotten,
    skipped_after_unstored_start,
    skipped_by_another_node,
)

# -- no fate, no catch-up, or a start that is too late


def node_down_without_state(track, at):
    """Rows outlive a node only with a state store. Nothing else knows the ``EveryNode`` jobs of a dead node."""
    evidence = track.evidence

    def saw(life):
        spells = [(start, end + 1) for start, end in _list_spells(evidence, life, {"freeze", "clock"})]
        return life.start < at - 1 and not _is_covered(at, min(life.end, life.stopping), spells)

    return not evidence.has_state and not track.claimed and not any(map(saw, track.lives))


def lost_log_without_state(track, at):
    """Without a shared store, a new log and new daemons cannot know that the job existed before them."""
    begins = track.evidence.find_new_logs(at - 2 * TTL, track.evidence.end)
    leaders = ([life for life in track.lives if life.led(begin + TTL, begin + 2 * TTL)] for begin in begins)
    is_lost = any(all(life.start >= at for life in lives) for lives in leaders)
    return not track.evidence.has_shared_state and track.claimed and is_lost


def passed_by_fast_clock(track, at):
    """A clock that is less than a minute ahead is believed. For its leader, the window ends earlier."""
    rows = track.get_skips(at) if track.job.on_missed == "skip" else ()
    return any(
        0 < clock.amount <= 60 and at + WINDOW <= min(row.made, clock.end) + clock.amount + 1
        for row in rows
        for clock in track.evidence.find_episodes({"clock"}, at - 60, row.made, row.life.node)
    )


def crowded_out_by_fast_clock(track, at):
    """A clock that no store contradicts is believed. ``onMissed`` picks the newest times that it passes."""
    evidence = track.evidence
    # An earlier backlog gives way in the same step.
    steps = {(row.life, row.made) for row in track.get_skips(at)}
    rows = [row for row in track.skips if (row.life, row.made) in steps and written_by_fast_clock(evidence, row)]
    return any(not track.claimed or evidence.find_episodes({"store-clock"}, row.made - 1, row.made) for row in rows)


def loaded_by_fast_clock_without_state(track, at):
    """Without a state store, nothing tells a corrected clock from one that has gone back to before the job existed."""
    loads = track.list_fast_loads(at)
    # After a step back of up to 10 s, jobs wait for the clock. An earlier daemon may have started those times.
    is_unnoticed = any(at <= min(life.end, clock.end + 1) or clock.amount <= 10 for life, clock in loads)
    is_unnoticed |= bool(loads) and bool(track.evidence.find_episodes({"clock"}, at - 1, at, track.node))
    return not track.evidence.has_state and not track.claimed and is_unnoticed


def added_by_believed_clock(track, at):
    """A clock that is less than a minute ahead is believed. A new job counts from the time that it shows."""
    name = track.job.name
    lives = [life for life in track.lives if not track.claimed or any(leads for _, leads, _ in life.samples)]
    return any(
        clock.amount <= 60
        and not any(
            is_due(jobs, name, at) for life in lives for jobs in life.get_configs(clock.start - 1, clock.start - 0.01)
        )
        for _, clock in track.list_fast_loads(at)
    )


def decided_early_without_the_job(track, at):
    """Promise 2: a new job is not caught up for times that an earlier leader decided without it, also if early."""
    return track.claimed and any(
        run.claimed and run.start < at <= run.start + min(run.clock_error, 60) + 1
        for run in track.evidence.runs
        if run.clock_error > 0
        if not any(is_due(jobs, track.job.name, at) for jobs in run.life.get_configs(run.start, run.start))
    )


def edit_dated_by_wrong_clock(track, at):
    """Without claims, one clock dates an edit of a job. It was slow at the edit, or fast then and at the daemon's end.

    A later daemon cannot know by how much it was fast. The job counts from when that daemon sees the right time.
    """
    evidence, name = track.evidence, track.job.name
    loads = [(life, loaded, is_due(jobs, name, at)) for life in track.lives for loaded, jobs in life.configs]
    for (_, _, before), (life, loaded, after) in () if track.claimed else pairwise(loads):
        clocks = evidence.find_episodes({"clock"}, loaded, loaded, life.node) if before != after else []
        if loaded + sum(min(0, each.amount) for each in clocks) <= at <= loaded:
            return True
        last = evidence.find_episodes({"clock"}, life.end - NOTICE_TIME, life.end, life.node)
        fast = (each for each in last if each.amount > 0 and any(clock.amount > 0 for clock in clocks))
        starts = (max(each.end, min(x.start for x in track.lives if x.end > each.end + NOTICE_TIME)) for each in fast)
        if any(loaded <= at <= start + 1 for start in starts):
            return True
    return False


def no_store_heard_of_the_job(track, at):
    """Only a store tells the next daemon since when a job exists. The daemons that had it could write to none."""
    evidence, name = track.evidence, track.job.name

    def has_job(life, when):
        return any(is_due(jobs, name, at) for jobs in life.get_configs(when, when))

    if track.claimed:
        appends = [each for each in evidence.appends if not each.refused]
        last = max((each.at for each in appends if each.at <= at), default=0)
        if any(has_job(each.life, min(each.at, at)) for each in appends if each.at >= last):
            return False
    else:
        loads = (load for life in track.lives for load in life.configs)
        last = max((when for when, jobs in loads if when <= at and not is_due(jobs, name, at)), default=at)
    had = [life for life in track.lives if life.end > last and has_job(life, min(life.end, at))]
    firsts = ((life, next(when for when, jobs in life.configs if is_due(jobs, name, at))) for life in had)
    is_unstored = all(_ended_without_state(evidence, *each) for each in firsts)
    has_state = evidence.has_shared_state if track.claimed else evidence.has_state
    return bool(had) and (track.claimed or last < at) and (is_unstored if has_state else track.claimed)


def killed_between_skip_and_row(track, at):
    """Rows outlive a node only with a state store. The log took the skip, and its leader died before the answer."""
    last = (each for each in track.evidence.appends if each.life.killed and each.life.end - each.at < 0.01)
    is_skipped = track.may_be_paused(at) or track.job.forbid or track.job.gated
    was_logged = any(not each.refused and at <= each.at <= at + WINDOW for each in last)
    return track.claimed and not track.evidence.has_shared_state and is_skipped and was_logged


def withdrawn_before_any_claim(track, at):
    """The log keeps only a hash of a job. It took no claim before the edit, and its next leader never had the job."""
    evidence = track.evidence
    if not track.claimed or not evidence.find_episodes({"full", "no-room", *NO_LOG}, at, at + 1):
        return False
    writer = next((each for each in evidence.appends if not each.refused and each.at > at + 1), None)
    later = next((run for run in evidence.runs if run.claimed and not run.attempt and (run.at or 0) > at), None)
    if later is None:
        return False
    name = track.job.name
    is_gone = not any(is_due(jobs, name, at) for jobs in later.life.get_configs(later.start, later.start))
    knew = later.life.start < at and all(is_due(jobs, name, at) for jobs in later.life.get_configs(at - 1, at))
    others_led = any(
        leads and at < when < later.start
        for life in track.lives
        if life is not later.life
        for when, leads, _ in life.samples
        if when > at + TTL
    )
    return is_gone and (not knew or (writer is not None and writer.life is not later.life) or others_led)


def withdrawn_before_state_returned(track, at):
    """Only a store tells what a downtime has missed. The job was gone before any daemon could ask.

    A daemon whose clock is still before the occurrence has no reason to ask. With claims, only an instant stop counts.
    """

    def list_spells(life):
        clocks = track.evidence.find_episodes({"clock"}, max(life.start, at), max(life.start, at), life.node)
        slow = [(each.start, each.end + NOTICE_TIME) for each in clocks if each.end + each.amount < at]
        return slow if life.start < at else slow + _list_spells_without_state(track.evidence, life)

    def could_ask(life):
        start, end = max(life.start, at), min(gone, life.stopping, life.end)
        spells = [] if track.claimed else list_spells(life)
        return (life.start < at < end and not spells) or not _is_covered(start, end, spells)

    loads = ((loaded, jobs) for life in track.lives for loaded, jobs in life.configs)
    gone = next((loaded for loaded, jobs in loads if loaded > at and not is_due(jobs, track.job.name, at)), -1)
    lives = [life for life in track.lives if life.start < gone and at < min(life.end, life.stopping)]
    return bool(lives) and not any(map(could_ask, lives))


def restarted_under_slow_clock(track, at):
    """A step back looks like a correction, so a job counts from the new time. The next daemon knows only that time."""
    clocks = track.evidence.find_episodes({"clock"}, at, track.evidence.end, track.node)
    slow = (each for each in clocks if each.start + each.amount <= at <= each.start)
    return not track.claimed and any(each.start < life.end < each.end for each in slow for life in track.lives)


def full_log_forgot_the_jobs(track, at):
    """Promise 2: a log without its list of jobs cannot tell a new job from an old one, and the row says so."""
    return not track.was_attempted(at) and any(row.reason == "job-not-remembered" for row in track.get_skips(at))


def absence_was_never_stored(track, at):
    """No store has kept a write of the daemons that lacked the job. To the next one, it looks like any downtime."""
    evidence, name = track.evidence, track.job.name
    lacking = [life for life in track.lives if any(not is_due(c, name, at) for c in life.get_configs(at, at + WINDOW))]

    def list_spells(life):
        if not track.claimed:
            return _list_spells_without_state(evidence, life)
        # After a rollback, a leader can write nothing until its next renewal.
        rollbacks = evidence.find_episodes({"rollback"}, life.start, evidence.end)
        forgotten = [(each.end - each.amount, each.end + TTL / 2) for each in rollbacks]
        return _list_spells(evidence, life, LOG_FAULTS) + forgotten

    return bool(lacking) and all(
        _is_covered(max(life.start, at), min(life.end, life.stopping), list_spells(life)) for life in lacking
    )


def due_during_handover(track, at):
    """Without claims, an occurrence is skipped while nodes are up and none leads. ``onMissed`` does not cover that."""
    is_up = any(life.start < at < min(life.end, life.stopping) for life in track.lives)
    return track.is_best_effort and is_up and not _had_steady_leader(track, at)


def claimed_in_time(evidence, run):
    """A claim that was made within the window stays good while its daemon is frozen or waits for the answer."""
    held_up = evidence.find_episodes({"freeze", *LOG_FAULTS}, run.at, run.start, run.life.node)
    wrote = any(
        each.life is run.life and not each.refused and run.at <= each.at <= run.at + WINDOW for each in evidence.appends
    )
    return run.claimed and bool(held_up) and wrote


def frozen_before_the_spawn(evidence, run):
    """The daemon took the occurrence in time, and froze before it could spawn. No last check can rule that out."""
    spells = _list_spells(evidence, run.life, {"freeze"})
    awake = (at for at, _ in spells if not any(begin < at < end for begin, end in spells))
    return not run.claimed and any(run.at <= at <= run.at + 10 and _is_covered(at, run.start, spells) for at in awake)


_NEVER_KNOWN = (
    node_down_without_state,
    lost_log_without_state,
    loaded_by_fast_clock_without_state,
    added_by_believed_clock,
    decided_early_without_the_job,
    edit_dated_by_wrong_clock,
    no_store_heard_of_the_job,
    due_during_handover,
)
for_no_fate = _any_of(
    *_NEVER_KNOWN, killed_between_skip_and_row, withdrawn_before_any_claim, withdrawn_before_state_returned
)
for_no_catch_up = _any_of(*_NEVER_KNOWN, killed_between_skip_and_row, passed_by_fast_clock, crowded_out_by_fast_clock)
for_time_off = _any_of(
    edit_dated_by_wrong_clock, restarted_under_slow_clock, full_log_forgot_the_jobs, absence_was_never_stored
)
for_old_start = _any_of(claimed_in_time, frozen_before_the_spawn)

# -- a lost row or report


def died_with_the_only_copy(evidence, run):
    """A daemon ended before a state store had heard of a run that had no claim, or whose claim the log lost."""
    is_unlogged = not run.claimed or evidence.has_forgotten(run.start)
    return is_unlogged and _ended_without_state(evidence, run.life, run.start)


def result_was_never_stored(evidence, run):
    """A daemon ended before it could write the result of a run to any store."""
    is_unlogged = not run.claimed or _ended_without_log(evidence, run.life, run.end)
    return is_unlogged and _ended_without_state(evidence, run.life, run.end)


def rollback_forgot_the_result(evidence, run):
    """Promise 8: the claim log was the only store, and it went back to between the claim and the end of the run."""
    rollbacks = evidence.find_episodes({"rollback"}, run.start, evidence.end)
    forgot = any(run.start - WRITE_TIME <= each.end - each.amount <= run.end + WRITE_TIME for each in rollbacks)
    return run.claimed and not evidence.has_shared_state and forgot


def _ended_without_receiver(evidence, life, since, delay):
    """Return True if a daemon ended before it could deliver. ``delay`` is the longest time between two tries."""
    spells = [(start, end + delay) for start, end in _list_spells(evidence, life, {"receiver"})]
    return _is_covered(since, life.end, spells + _list_spells(evidence, life, {"freeze"}))


def report_had_nowhere_to_go(evidence, run):
    """A daemon ended before it could give a report to the receiver, or to a store that knows of the run."""
    return died_with_the_only_copy(evidence, run) and _ended_without_receiver(evidence, run.life, run.end, 30)


def reporter_was_removed(evidence, run):
    """A job that is removed takes its reporters with it. Its daemon ended before it could deliver."""
    successors = [life for life in evidence.lives if life.end > run.life.end]
    is_removed = any(
        run.job.name not in jobs
        for life in successors
        for jobs in life.get_configs(run.end, max(life.start, run.life.end) + 2 * TTL)
    )
    return is_removed and _ended_without_receiver(evidence, run.life, run.end, 30)


def interrupted_job_was_removed(evidence, run):
    """The daemon that found the interruption started without the job, so it had no reporter. It wrote the row."""
    finders = [row.life for row in evidence.rows if row.record.key.run_id == run.id and row.record.interrupted]
    return bool(finders) and all(run.job.name not in life.configs[0][1] for life in finders)


def outlived_its_daemon(evidence, run):
    """Only a parent learns an exit code. The end of a process that the next daemon adopts is reported as unknown."""
    return run.life.killed and run.code is not None and run.end > run.life.end


def silent_when_judged(evidence, run):
    """A node that is frozen or cut off for long cannot be told from a dead one. Its result replaces the row later."""
    report = evidence.told[run.id, "onFailure"][0]
    kinds = NO_LOG if run.claimed else {*NO_LOG, *STATE_FAULTS}
    is_touched = bool(evidence.find_episodes(kinds, run.start, min(report.at, run.end + 2), run.life.node))
    return is_touched and evidence.measure_longest(kinds, run.start, report.at, run.life.node) >= BRIDGED


def alert_died_with_its_node(evidence, cause):
    """An alert lives in the state store. The daemon ended before it could deliver the alert or write it there."""
    at = cause.end if isinstance(cause, Run) else cause.made
    return _ended_without_state(evidence, cause.life, at) and _ended_without_receiver(evidence, cause.life, at, 300)


def result_follows_interruption(evidence, first, second):
    """A node that was only cut off returns with the result of a run that was reported as interrupted."""
    return first.record.interrupted != second.record.interrupted


def repeat_after_fault(evidence, first, second):
    """Promise 4 is "at least once". Another daemon repeats a report if it could not learn of the first delivery.

    The first sender died, no store kept its word, or the second sender was frozen with the report in its hands.
    """
    life, at, find = first.life, first.at, evidence.find_episodes
    is_unstored = bool(find({*NO_LOG, *STATE_FAULTS}, at - REOPEN_TIME, at + 2, life.node))
    is_late = first.record.interrupted and life.stopping <= at
    is_unheard = evidence.has_forgotten(at, second.at) or bool(find({"freeze"}, at, at, second.life.node))
    return life is not second.life and (is_unstored or is_unheard or is_late or life.end <= at + 2)


def retry_ended_only_locally(evidence, first, second):
    """Promise 4 is "at least once". A restarted leader ended a retry of its local store, and soon stopped leading.

    It had not yet inherited the copy in the claim log, so the next leader ends that one.
    """
    is_local = evidence.has_state and not evidence.has_shared_state and first.life.node != second.life.node
    is_restored = first.record.node == first.life.hostname and first.record.finished_at < first.life.start
    has_left = not first.life.led(first.at, first.at + TTL + 2)
    return is_local and first.event == "onPermanentFailure" and is_restored and has_left


for_lost_run = _any_of(died_with_the_only_copy)
for_lost_interruption = _any_of(died_with_the_only_copy, interrupted_job_was_removed)
for_lost_report = _any_of(report_had_nowhere_to_go, reporter_was_removed)
for_lost_result = _any_of(outlived_its_daemon, result_was_never_stored)
for_false_failure = _any_of(
    outlived_its_daemon, result_was_never_stored, silent_when_judged, rollback_forgot_the_result
)
for_lost_alert = _any_of(alert_died_with_its_node)
for_repeated_report = _any_of(result_follows_interruption, repeat_after_fault, retry_ended_only_locally)

# -- a retry sequence that ends in silence, or too early


def newer_late_start_follows(track, run, report):
    """Only the newest late start of a job is retried. A newer one was due when this one failed, and is next."""
    newer = (each for each in track.runs if each.catch_up and run.at < each.at <= run.end)
    return run.catch_up and any(newer)


def job_was_edited(track, run, report):
    """A sequence ends when its job is changed, removed or disabled."""
    configs = (jobs for life in track.lives for jobs in life.get_configs(run.start, report.at))
    return any(jobs.get(run.job.name) != run.job for jobs in configs)


def handover_without_state(track, run, report):
    """Promise 5: without a shared state store, a handover or a stop abandons the retry."""
    evidence, life, until = track.evidence, run.life, report.at
    if evidence.has_shared_state or not track.claimed:
        return not evidence.has_state and min(life.end, life.stopping) <= until
    return not life.led(run.start, until) or bool(evidence.find_episodes(NO_LOG, run.start, until, life.node))


def stopped_without_state(track, run, report):
    """A daemon that stops while its state store is away cannot leave the retry there, so it reports the failure."""
    evidence, life = track.evidence, run.life
    is_away = any(start <= life.end <= end for start, end in _list_spells_without_state(evidence, life))
    return life.stopping <= report.at and is_away and _ended_without_state(evidence, life, max(life.stopping, run.end))


def attempt_was_interrupted(track, run, report):
    """An attempt whose outcome is unknown ends its sequence. The row of that attempt is judged by promise 4."""
    return report.record.interrupted


def killed_while_retry_awaited_claim(track, run, report):
    """The state store had the retry as launched, and the log took no claim until its leader was killed.

    A log that is trimmed or has a hole cannot prove that, so the retry is not started. It gets a row and a report.
    """
    evidence, due = track.evidence, run.end + run.job.delay
    has_row = any(
        (row.at, row.attempt, row.record.outcome) == (run.at, run.attempt + 1, "cancelled") for row in track.rows
    )
    killed = (life for life in track.lives if life.killed and due <= life.end <= report.at)
    is_held_up = any(_is_covered(due, life.end, _list_spells(evidence, life, NO_LOG)) for life in killed)
    return track.claimed and evidence.has_state and has_row and is_held_up


def overtaken_before_takeover(track, run, report):
    """Without claims, a new owner finds a retry within a minute. The next occurrence started before that."""
    due = run.end + run.job.delay
    newer = next((each for each in track.runs if each.at != run.at and run.start < each.start <= report.at), None)
    has_moved = track.is_best_effort and newer is not None and not run.life.led(run.start, due + 1)
    return has_moved and not track.find_able(due, newer.start, seconds=SCAN_TIME)


def given_up_under_new_name(track, run, report):
    """A single daemon may report the retry of a former host name instead of making it, once that is overdue."""
    is_renamed = not track.elected and report.life.hostname != run.life.hostname
    refusals = track.evidence.find_episodes({"receiver"}, run.end, report.at)
    is_late = track.find_able(run.end + run.job.delay, report.at, seconds=int(TAKEOVER_GRACE) + REOPEN_TIME)
    return is_renamed and (bool(refusals) or not is_late)


def node_left_the_cluster(track, run):
    """Only its own node retries an ``EveryNode`` job. No daemon of that name could, and the name never returned."""
    is_replaced = track.node is not None and any(
        life.node == track.node and life.start > track.lives[-1].start for life in track.evidence.lives
    )
    is_waiting = run.attempt < run.job.retries and not track.find_able(run.end + run.job.delay, track.evidence.end)
    return is_replaced and is_waiting


def retry_died_with_its_node(track, run):
    """A daemon ended while a retry waited. No store had heard of the run before the kill, or the log forgot it."""
    return (
        (run.life.killed or (run.claimed and track.evidence.has_forgotten(run.end)))
        and run.attempt < run.job.retries
        and died_with_the_only_copy(track.evidence, run)
        and _is_covered(run.end + run.job.delay, run.life.end, _list_spells(track.evidence, run.life, {"freeze"}))
    )


def job_was_removed(track, run):
    """A job that is removed by a restart has no reporter left. Its sequence ends in a cancellation."""
    configs = (jobs for life in track.lives for jobs in life.get_configs(run.end, track.evidence.end))
    is_cancelled = any(row.at == run.at and row.record.outcome == "cancelled" for row in track.rows)
    return is_cancelled and any(run.job.name not in jobs for jobs in configs)


def for_open_sequence(track, run):
    own = _any_of(retry_died_with_its_node, job_was_removed, node_left_the_cluster)
    return for_lost_report(track.evidence, run) or own(track, run)


for_short_sequence = _any_of(
    newer_late_start_follows,
    job_was_edited,
    handover_without_state,
    stopped_without_state,
    attempt_was_interrupted,
    killed_while_retry_awaited_claim,
    overtaken_before_takeover,
    given_up_under_new_name,
)

# -- a start during a confirmed pause


def log_forgot_the_pause(evidence, pause, run):
    """A store that loses its log loses the pauses in it, until a node or a state store that knows them is heard."""
    losses = evidence.find_losses(pause.start - 1, run.start)
    if not losses:
        return False
    since = max(losses[-1].end, run.life.start)
    has_witness = any(
        life.node in pause.nodes and life.start < pause.start < run.start < life.end for life in evidence.lives
    )
    is_calm = not evidence.find_episodes({*LOG_FAULTS, *STATE_FAULTS, "freeze"}, since, run.start)
    return run.start < since + 2 * TTL or not (is_calm and (has_witness or evidence.has_shared_state))


def pause_expired_by_fast_clock(evidence, pause, run):
    """The end of a pause is a wall time, which a fast clock passes early."""
    asked = (each for each in evidence.find_episodes({"pause"}, pause.start, pause.start) if each.job == pause.job)
    deadline = max((each.start + each.amount for each in asked), default=pause.end)
    clocks = evidence.find_episodes({"clock"}, pause.start, run.start, run.life.node)
    return any(deadline <= min(each.end, run.start) + each.amount for each in clocks)


for_start_in_pause = _any_of(log_forgot_the_pause, pause_expired_by_fast_clock)

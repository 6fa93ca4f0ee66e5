"""What the operator's commands have confirmed."""


def judge_pauses(evidence):
    """Promise 10: no scheduled ``Leader`` run starts after a confirmed pause."""
    for pause in (each for each in evidence.episodes if each.kind == "confirmed-pause"):
        for run in evidence.runs:
            is_scheduled = run.job.name == pause.job and run.job.policy == "Leader" and run.at is not None
            if is_scheduled and pause.start < run.start < pause.end:
                yield "ran-after-pause", f"a scheduled Leader run started after a confirmed pause: {run}"


def judge_drains(evidence):
    """Promise 11: a drained node starts only ``EveryNode`` jobs and manual runs."""
    for drain in (each for each in evidence.episodes if each.kind == "drained"):
        for run in evidence.runs:
            is_there = run.life.node == drain.nodes and run.life.start < drain.start
            if (
                is_there
                and run.job.policy != "EveryNode"
                and run.at is not None
                and drain.start < run.start < drain.end
            ):
                yield "ran-while-drained", f"{run} started on a drained node"


def judge_cancellations(evidence):
    """Promise 12: the runs that a cancellation reports have ended within three seconds of its answer.

    A run that was queued behind another never had a process, so its row shows its end.
    """
    spawned = {run.id for run in evidence.runs}
    cancelled = {row.record.key.run_id: row for row in evidence.rows if row.record.outcome == "cancelled"}
    ends = [(row.job, row.made) for run_id, row in cancelled.items() if run_id and run_id not in spawned]
    ends += [(run.job.name, run.end) for run in evidence.runs]
    for cancel in (each for each in evidence.episodes if each.kind == "cancel"):
        ended = sum(job == cancel.job and cancel.start <= end <= cancel.end + 3 for job, end in ends)
        if ended < cancel.amount:
            yield (
                "cancel-ignored",
                f"{cancel.amount} runs of {cancel.job} were reported as cancelled, but {ended} ended",
            )

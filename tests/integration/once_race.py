"""Eight servers with skewed clocks race for each occurrence of a job, and some are killed.

Arguments: the configuration, the first scheduled time, the number of occurrences and the share of random kills. It
prints one JSON list per event. The processes are forked, because starting Python would take most of the CPU time.
"""

import json
import multiprocessing
import os
import random
import signal
import socket
import sys
import time
from multiprocessing.connection import wait

from cronstable_once import Once

SKEWS = (-5, -1, 0, 0, 1, 10, 28, 50)
"""Seconds by which each process's clock is past the scheduled minute when it calls."""

config, first, count, share = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4])
once, context, draw = Once(config), multiprocessing.get_context("fork"), random.Random(1)


def tell(*event):
    os.write(1, json.dumps(event).encode() + b"\n")


@once("race", schedule="* * * * *", no_overlap=True)
def work():
    at = int(once.current.scheduled_at.timestamp())
    tell("start", at, once.current.fence)
    if at == first + 60:
        tell("kill", at)
        os.kill(os.getpid(), signal.SIGKILL)


def serve(pipe, skew):
    socket.gethostname = lambda: f"server-{os.getpid()}"
    while at := pipe.recv():
        time.time = lambda: at + skew
        work()
        pipe.send("done")


def fork(skew):
    ours, theirs = context.Pipe()
    process = context.Process(target=serve, args=(theirs, skew), daemon=True)
    process.start()
    theirs.close()
    return process, ours


# This call imports what the store needs, so that the workers inherit it.
once("before the forks", schedule="* * * * *")(list)()
workers = {index: fork(skew) for index, skew in enumerate(SKEWS)}
for at in range(first, first + 60 * count, 60):
    for _, pipe in draw.sample(list(workers.values()), len(workers)):
        pipe.send(at)
    killed = []
    if draw.random() < share:
        # The kill comes at a random moment, at the latest when the first call has returned.
        wait([pipe for _, pipe in workers.values()], draw.uniform(0, 0.2))
        killed = draw.sample(list(workers), 5)
        tell("kill", at)
        for index in killed:
            workers[index][0].kill()
    for index, (process, pipe) in workers.items():
        try:
            is_alive = index not in killed and pipe.recv()
        except EOFError, ConnectionResetError:
            is_alive = False
        if not is_alive:
            process.join()
            assert process.exitcode == -signal.SIGKILL
            pipe.close()
            workers[index] = fork(SKEWS[index])

"""Answers the daemon's requests on standard input and output, in one thread, until the daemon is gone."""

import os
import signal
from collections.abc import Iterator
from itertools import groupby, islice
from typing import BinaryIO, Final

from msgspec import json

from cronstable_celery.client.apps import create_app
from cronstable_celery.client.broker import Broker
from cronstable_celery.client.errors import Failure
from cronstable_celery.client.keepalive import keep_connections_alive
from cronstable_celery.client.results import Results
from cronstable_celery.client.session import Session
from cronstable_celery.client.tls import turn_strict_mode_off
from cronstable_celery.messages import LOAD_TIMEOUT, REPLY_TIMEOUT, Batch, Publish, Reply, Request, Target

GROUP_SIZE: Final = 25


def serve(requests: BinaryIO, replies: BinaryIO) -> None:
    """Serve one target. The alarms end a hanging process whose daemon has died and cannot kill it."""

    def answer(*group: Reply) -> None:
        replies.write(json.encode(group) + b"\n")
        replies.flush()

    target = json.decode(requests.readline(), type=Target)
    signal.alarm(2 * LOAD_TIMEOUT)
    turn_strict_mode_off()
    try:
        app = create_app(target)
        session = Session(app, Broker(app, target.tls), Results(app, target.tls))
    except Failure as error:
        answer(Reply(str(error)))
        return
    answer(Reply())
    signal.alarm(0)
    for line in requests:
        batch = json.decode(line, type=Batch)
        for group in _split(batch.requests):
            signal.alarm(2 * REPLY_TIMEOUT)
            answer(*map(session.execute, group))
        session.end_batch(batch.more)
        if not batch.more:
            keep_connections_alive()
        signal.alarm(0)


def _split(requests: list[Request]) -> Iterator[list[Request]]:
    """Yield the requests that are answered together. Waking the daemon for each publish would slow a burst down."""
    for kind, alike in groupby(requests, type):
        while group := list(islice(alike, GROUP_SIZE if kind is Publish else 1)):
            yield group


def main() -> None:
    """Move the pipes out of the app's reach, serve, and exit without waiting for the app's threads."""
    with open(os.dup(0), "rb") as requests, open(os.dup(1), "wb") as replies, open(os.devnull, "r+b") as null:
        os.dup2(null.fileno(), 0)
        os.dup2(null.fileno(), 1)
        try:
            serve(requests, replies)
        finally:
            os._exit(0)


if __name__ == "__main__":
    main()

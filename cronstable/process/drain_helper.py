"""A standalone script that reads pipes and discards their data: ``python -I -S drain_helper.py CHANNEL``.

CHANNEL is the descriptor of a Unix socket. Each byte on it comes with the reading end of a pipe. The script exits when
all its pipes have lost their last writer, whether or not the daemon is still there.

A pipe that the daemon still reads comes with a second descriptor, its hold. The script leaves that pipe alone until the
daemon's end of the hold is closed.
"""

import os
import selectors
import signal
import socket
import sys
from contextlib import suppress

READ_BYTES = 64 * 1024


def receive(channel: socket.socket, selector: selectors.BaseSelector) -> None:
    """Take the next pipe from the channel, or stop watching the channel at its end."""
    data, fds, _, _ = socket.recv_fds(channel, 1, 2)
    match fds:
        case [pipe]:
            selector.register(pipe, selectors.EVENT_READ)
        case [pipe, hold]:
            selector.register(hold, selectors.EVENT_READ, data=pipe)
    if not data:
        selector.unregister(channel)


def discard(pipe: int, selector: selectors.BaseSelector) -> None:
    """Read from a pipe once, and close it at its end."""
    with suppress(BlockingIOError):
        if not os.read(pipe, READ_BYTES):
            selector.unregister(pipe)
            os.close(pipe)


def main(channel: socket.socket) -> None:
    """Read until no pipe is left."""
    # A signal that is sent to every process with "cronstable" in its command line is meant for the daemon.
    for signum in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP, signal.SIGUSR2):
        signal.signal(signum, signal.SIG_IGN)
    os.chdir("/")
    with channel, selectors.DefaultSelector() as selector:
        selector.register(channel, selectors.EVENT_READ)
        while watched := selector.get_map():
            for key, _ in selector.select():
                if key.fileobj is channel:
                    receive(channel, selector)
                elif (kept_pipe := key.data) is not None:
                    selector.unregister(key.fd)
                    os.close(key.fd)
                    selector.register(kept_pipe, selectors.EVENT_READ)
                else:
                    discard(key.fd, selector)
            if len(watched) == 1 and channel in watched:
                # The daemon's next send fails, so it starts another helper. Pipes that it has sent still arrive.
                with suppress(OSError):
                    channel.shutdown(socket.SHUT_RD)


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])))

"""Runs a shell command in a container so that a stop reaches its programs."""

from __future__ import annotations

from typing import Final

_INIT: Final = """stop() {
  trap '' TERM INT QUIT
  [ "$!" ] || exit 143
  if [ $$ = 1 ]; then kill -TERM -1; else kill -TERM 0; fi
  wait $!
  set -- $?
  while [ $$ = 1 ] && kill -0 -1; do sleep 0.1 || sleep 1; done
  exit "$1"
}
trap stop TERM INT QUIT
set -- "$0" -c "trap 'exit \\$?' TERM; $1"
env --default-signal true 2>/dev/null && set -- env --default-signal=INT,QUIT "$@"
"$@" &
exec 2>/dev/null
wait $!"""
"""Sends SIGTERM to all processes of the container, and waits for them. Some images stop with SIGINT or SIGQUIT.

The command's shell waits for its present program, starts no other, and exits with that program's code.
A background command would ignore SIGINT and SIGQUIT. Only GNU's ``env`` can undo that.
A pod may share its process IDs with other containers or with the node. Only the process group is signalled then.
"""


def make_entrypoint(shell: str, prelude: str = "") -> list[str]:
    """Return the arguments that replace ``[shell, "-c"]`` in a container. ``prelude`` is shell code that runs first.

    As process 1, a plain shell ignores SIGTERM. This one passes it to all programs, and starts no later step.
    """
    return [shell, "-c", f"{prelude}\n{_INIT}", shell]

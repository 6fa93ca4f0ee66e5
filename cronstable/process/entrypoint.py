"""Runs a shell command in a container so that a stop reaches its programs."""

from typing import Final

_INIT: Final = """stop() {
  trap '' TERM INT QUIT ALRM
  [ "$!" ] || exit 143
  if [ $$ = 1 ]; then kill -TERM -1; else kill -TERM 0; fi
  wait $!
  set -- $?
  while [ $$ = 1 ] && kill -0 -1; do sleep 0.1 || sleep 1; done
  exit "$1"
}
trap stop TERM INT QUIT
trap cronstable_aborted=yes ALRM
set -- "$0" -c "trap 'cronstable_code=\\$?; kill -ALRM $$; exit \\$cronstable_code' TERM; $1"
env --default-signal true 2>/dev/null && set -- env --default-signal=INT,QUIT "$@"
[ $$ = 1 ] && [ ! -t 1 ] && setsid true 2>/dev/null && set -- setsid "$@"
"$@" &
exec 2>/dev/null
wait $!
set -- $?
[ "$cronstable_aborted" ] || exit "$1"
wait
exit 143"""
"""Sends SIGTERM to all processes of the container, and waits for them. Some images stop with SIGINT or SIGQUIT.

The command's shell waits for its present program, starts no other, and exits with that program's code.
It sends SIGALRM first. Without a stop, the command has signalled itself, as with ``kill $$``, and must not succeed.
Its own session keeps ``kill 0`` from looking like a stop. That needs ``setsid``, and would cost it a terminal.
A background command would ignore SIGINT and SIGQUIT. Only GNU's ``env`` can undo that.
A pod may share its process IDs with other containers or with the node. Only the process group is signalled then.
"""


def make_entrypoint(shell: str, prelude: str = "") -> list[str]:
    """Return the arguments that replace ``[shell, "-c"]`` in a container. ``prelude`` is shell code that runs first.

    As process 1, a plain shell ignores SIGTERM. This one passes it to all programs, and starts no later step.
    """
    return [shell, "-c", f"{prelude}\n{_INIT}", shell]

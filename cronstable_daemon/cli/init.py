"""``cronstable init``, which writes a starter configuration."""

import json
import os
import shlex
import socket
import sys
from typing import Final
from urllib.parse import quote

import click

from cronstable.plugin.hints import PATHS, STATE_STORE
from cronstable.plugin.manager import KEY
from cronstable.system.clock import SystemIds
from cronstable_daemon.cli.registry import DEFAULT_CONFIG
from cronstable_daemon.loading.loaders import load_plugins_and_warn

FILE_NAME: Final = "cronstable.yaml"
TOKEN_FILE_NAME: Final = "cronstable.token"
PORTS: Final = range(8080, 8100)
_SENDMAIL: Final = "/usr/sbin/sendmail"

_STARTER: Final = """\
# cronstable configuration. Check it with: cronstable -v -c THIS_FILE
# docs/recipes/ in the repository has whole files for a backup, a billing chain, a sync and a morning audit.

# These apply to the jobs of all files in this directory. A file's own `defaults` override them.
sharedDefaults:
  # timezone: Europe/Berlin     # for all jobs; without it, times are UTC, but local in crontabs
  # One message when a job fails or misses a run, a daily reminder, and one message when it recovers.
  # The same address is told if the files stay invalid, or if the daemon does not start.
  alert:
    groupInterval: 10m          # the failures that follow a first one share one message
    report:
      mail:
        to: ""                  # your address; no mail is sent while it is empty
        from: cronstable@localhost
        smtpHost: localhost

jobs:
  - name: hello
    command: echo "hello, it is $(date -u +%H:%M) UTC"
    schedule: "*/5 * * * *"     # minute hour day-of-month month day-of-week
"""

_WELCOME: Final = """
  - name: welcome               # gives the dashboard a first run to show
    command: echo "cronstable works"
    schedule: "@reboot"
"""

_EXAMPLES: Final = """
  # A job that must not overlap itself and is ended after an hour:
  # - name: nightly-backup
  #   command: ["/usr/local/bin/backup", "--all"]
  #   schedule: "H 2 * * *"     # H picks a fixed minute from the job's name
  #   concurrencyPolicy: Forbid
  #   # concurrencyScope: cluster   # in a cluster, a lock also keeps simultaneous starts apart
  #   executionTimeout: 1h
  #   environment:
  #     - key: TARGET
  #       value: ${BACKUP_TARGET:-/var/backups}

# Several replicas that elect one leader through a shared directory
# (needs a plugin; with these lines "cronstable -v" says which one and how to install it):
# cluster:
#   backend: filesystem
#   filesystem:
#     path: /mnt/shared/cronstable

# Pings a service such as healthchecks every minute, so that a dead daemon is noticed:
# heartbeat:
#   url: {fromEnvVar: HEARTBEAT_URL}
"""

_STATE: Final = """
# Keeps history and alerts across restarts. In a cluster, all nodes need the same directory.
{0}state:
{0}  path: {1}
"""

_LOGS: Final = """
# Keeps the whole output of each run as a file.
{0}logs:
{0}  path: {1}
"""

_WEB: Final = f"""
# The dashboard, and the address for commands such as `cronstable status`.
web:
  listen: ["http://127.0.0.1:{{}}"]
  authTokens: [{{{{fromFile: {TOKEN_FILE_NAME}, scopes: [control], label: admin}}}}]
"""

_SERVICE_WEB: Final = """
# The address for commands such as `cronstable status`. Only root and the daemon's user and group can use it.
web:
  listen: ["unix:///run/cronstable/cronstable.sock"]
  socketMode: "0660"
  # For the dashboard, add http://127.0.0.1:8080 above, and a token in a file that the daemon's user can read:
  # authTokens: [{fromFile: cronstable.token, scopes: [control], label: admin}]
"""


def write_starter(
    directory: str, port: int | None, *, has_store: bool, has_logs: bool = False, has_sendmail: bool = False
) -> str:
    """Write the starter configuration into ``directory``, which is created if needed. Return the file's path.

    Without a ``port``, the file is for the system service, whose user could not read a token of the caller's.
    A section whose plugin is missing is written as a comment.
    Raises ``FileExistsError`` if the file exists, and ``OSError`` for other failures.
    """
    is_new = not os.path.exists(directory)
    os.makedirs(directory, exist_ok=True)
    path = os.path.join(directory, FILE_NAME)
    state = "/var/lib/cronstable/state" if port is None else os.path.join(os.path.abspath(directory), "state")
    logs = "/var/log/cronstable" if port is None else os.path.join(os.path.abspath(directory), "logs")
    # Many machines have sendmail, but no mail server that listens.
    starter = _STARTER.replace("smtpHost: localhost", f"smtpHost: {_SENDMAIL}") if has_sendmail else _STARTER
    with open(path, "x", encoding="utf-8") as file:
        file.write(starter if port is None else starter + _WELCOME)
        file.write(_EXAMPLES + _STATE.format("" if has_store else "# ", _quote_path(state)))
        file.write(_LOGS.format("" if has_logs else "# ", _quote_path(logs)))
        file.write(_SERVICE_WEB if port is None else _WEB.format(port))
    if port is None:
        # The service's user must be able to read them, whatever root's umask is.
        os.chmod(path, 0o644)
        if is_new:
            os.chmod(directory, 0o755)
    elif not os.path.lexists(token := os.path.join(directory, TOKEN_FILE_NAME)):
        with open(os.open(token, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="ascii") as file:
            file.write(f"{SystemIds().token(32)}\n")
    return path


def _quote_path(path: str) -> str:
    return json.dumps(path.replace("$", "$$"), ensure_ascii=False)


def _build_link(port: int, token_file: str) -> str:
    """Return the dashboard's address with the token after the ``#``. A browser sends that part to no server."""
    address = f"http://127.0.0.1:{port}/"
    try:
        with open(token_file, "rb") as file:
            return f"{address}#token={quote(file.read().strip(), safe='')}"
    except OSError:
        return address  # The file was there before, and the daemon will say why it cannot be read.


def _is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


@click.command("init")
@click.argument("directory", default=".", type=click.Path(file_okay=False))
def init_command(directory: str) -> int:
    """Write a commented starter configuration into DIRECTORY. Never overwrites anything.

    \b
    cronstable init ~/jobs
    cronstable init /etc/cronstable.d

    The daemon then keeps its history and its logs in DIRECTORY, and serves the dashboard on 127.0.0.1. It shows
    nothing without the token in DIRECTORY, which only you can read. The printed link signs in with that token. In
    /etc/cronstable.d, the file uses the directories of the systemd service and a Unix socket instead.
    """
    is_service = os.path.abspath(directory) == DEFAULT_CONFIG
    port = None if is_service else next(filter(_is_free, PORTS), PORTS[0])
    plugins = load_plugins_and_warn(lambda _: None)
    has_store = "filesystem" in plugins.state_stores
    logs_owner = plugins.find_section_owner("logs")
    has_logs = logs_owner is not None and logs_owner.plugin.distribution == PATHS["logs"]
    try:
        path = write_starter(
            directory, port, has_store=has_store, has_logs=has_logs, has_sendmail=os.path.exists(_SENDMAIL)
        )
    except FileExistsError as error:
        print(f"cronstable: {error.filename or error} exists; nothing was written", file=sys.stderr)
        return 1
    except OSError as error:
        print(f"cronstable: cannot write into {directory}: {error.strerror or error}", file=sys.stderr)
        return 1
    option = "" if is_service else f" -c {shlex.quote(path)}"
    print(f"wrote {path}")
    print(f"start the daemon:          {'systemctl start cronstable' if is_service else f'cronstable{option}'}")
    print(f"then, in another terminal: cronstable status{option}")
    if port is not None:
        token_file = os.path.join(directory, TOKEN_FILE_NAME)
        print(f"dashboard:                 {_build_link(port, token_file)}")
        print(f"the link signs you in with the token in {token_file}, so keep it to yourself")
    if not has_store:
        missing = plugins.explain_missing(STATE_STORE, "filesystem")
        print(f"the history is lost at each restart until you uncomment `state`; {missing}")
    if logs_owner is None:
        print(f"output is lost at each restart until you uncomment `logs`; {plugins.explain_missing(KEY, 'logs')}")
    return 0

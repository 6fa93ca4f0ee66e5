"""A server with one real cron, in private mount, network and process namespaces.

Its ``sh`` and ``bash`` record how they were started, and then run the real shell.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

import pytest
import yaml

from tests.packaging.drawn_crontabs import AT_BOOT, EACH_MINUTE, Crontab
from tests.packaging.pages import Shell

NAMESPACES = ["unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "cronstable/crons")
CONFIG = "/etc/cronstable.d"
FIRST_UID = 40000
TICK = Crontab("clock", False, b"* * * * * : tick\n")
"""Shows that cron has noticed a new minute."""
FAKE_CLOCK = "FAKETIME_TIMESTAMP_FILE=/run/clock FAKETIME_NO_CACHE=1 ld.so --preload $FAKETIME_LIBRARY"
"""Begins a command. BusyBox would pass LD_PRELOAD on to its jobs."""
IGNORED_VARIABLES = (b"CRONSTABLE_", b"USER=", b"FAKETIME_")
"""Debian's cron is the only one that does not set USER. BusyBox passes on the variables of its fake clock."""


@dataclass(frozen=True)
class Cron:
    """A cron daemon. ``system_file`` tells the import which Linux this is, and ``install`` is a command.

    ``times`` has the schedules of the drawn lines.
    """

    name: str
    program: str | Path | None
    install: str
    command: str
    spool: str
    system_file: str
    times: tuple[bytes, ...] = (AT_BOOT,)
    has_system_crontabs: bool = True
    users_own_crontabs: bool = True


DEBIAN = Cron(
    "debian",
    shutil.which("cron") if os.path.exists("/etc/debian_version") else None,
    install="apt-get install cron",
    command="/usr/sbin/cron -f",
    spool="/var/spool/cron/crontabs",
    system_file="/etc/debian_version",
)
BUSYBOX = Cron(
    "busybox",
    CACHE / "busybox",
    install=".ci/install-cron busybox",
    command="/usr/sbin/crond -f -c /etc/crontabs -L /dev/null",
    spool="/etc/crontabs",
    system_file="/etc/alpine-release",
    times=(AT_BOOT, EACH_MINUTE),  # BusyBox reads the command after a nickname in another way.
    has_system_crontabs=False,
    users_own_crontabs=False,
)
CRONIE = Cron(
    "cronie",
    CACHE / "cronie",
    install=".ci/install-cron cronie",
    command="/usr/sbin/crond -n",
    spool="/var/spool/cron",
    system_file="/etc/redhat-release",
)

SET_UP = r"""
mkdir layers; mount -t tmpfs none layers
for folder in /etc /usr/bin /usr/sbin /var/lib; do
  mkdir -p layers$folder/{upper,work}
  mount -t overlay -o lowerdir=$folder,upperdir=layers$folder/upper,workdir=layers$folder/work none $folder
done
for folder in /run /var/log /var/spool /dev/shm; do mount -t tmpfs -o mode=755 none $folder; done
umask 022
mkdir -p /run/{home,real,cronstable}
mkdir -m 700 /run/closed
mkdir -m 777 /run/seen
cp "$PROGRAM" /run/real/cron
cp /bin/sh /bin/bash /run/real
rm -rf /etc/{crontab,cron.d,crontabs,cronstable.d,debian_version,alpine-release,redhat-release,localtime,timezone}
rm -rf /etc/{environment,default/locale,default/cron,pam.d/crond} /var/lib/cronstable
rm -f /usr/sbin/{cron,crond,sendmail} /usr/bin/{sh,bash}
hash -r
FAKETIME_LIBRARY=/usr/lib/*/faketime/libfaketime.so.1

wait_for() {
  local deadline=$((SECONDS + 120))
  until "$@"; do [ $SECONDS -lt $deadline ] || { echo "timed out: $*"; return 1; }; sleep 0.02; done
}
# A cron sleeps only after it has started all due jobs.
cron_is_idle() {
  [ -e /proc/$cron ] || { echo "cron has ended"; exit 1; }
  [ -e /run/crond.reboot -o -e /run/cron.reboot ] && [[ $(</proc/$cron/stat) == *") S "* ]] &&
    [[ $(ps -o stat= --ppid $cron) != *[RSD]* ]]
}
start_cron() {
  rm -f /run/cron*.{reboot,pid}
  env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8 "$@" & cron=$!
  wait_for cron_is_idle
}
stop_cron() { kill -KILL $cron; wait $cron 2>/dev/null || true; }

# The clock stands still, and a sleep takes a hundredth of its time.
set_clock() { echo "$1 x100" >/run/clock.new; mv /run/clock.new /run/clock; }
has_ticked() { grep -qs tick /run/seen/*/cmdline; }

daemon_is_done() {
  [ -e /proc/$daemon ] || return 0
  [[ $(</run/daemon.log) =~ ,\ ([0-9]+)\ jobs?,\ node ]] &&
    [ $(grep -c '"outcome":' /run/daemon.log) -ge ${BASH_REMATCH[1]} ]
}
run_daemon() {
  : >/run/daemon.log
  env -i PATH=/daemon:/usr/bin:/bin LANG=C.UTF-8 OF_THE_DAEMON=1 $BIN/cronstable "$@" &>/run/daemon.log & daemon=$!
  wait_for daemon_is_done && kill $daemon && wait $daemon || { tail -20 /run/daemon.log; return 1; }
}
"""
RECORDER = """#!/run/real/sh
# The daemon also starts shells of its own: one with -s to switch users, and one without a command as a probe.
[ "$# $1" = "2 -c" ] && [ -n "$2$LOGNAME" ] || exec "/run/real/${0##*/}" "$@"
seen=/run/seen/$$
/bin/mkdir "$seen"
/bin/cp /proc/$$/cmdline /proc/$$/environ /proc/$$/status "$seen"
/bin/readlink -n /proc/$$/cwd >"$seen/directory"
/bin/cat >"$seen/input"
"/run/real/${0##*/}" "$@" <"$seen/input" >"$seen/output" 2>/dev/null
echo $? >"$seen/exit_code"
"""
PROGRAMS = {
    "/usr/bin/sh": RECORDER,
    "/usr/bin/bash": RECORDER,
    "/run/show": "#!/run/real/sh\nprintf '[%s]' \"$@\"\nexec /bin/cat\n",
    "/usr/sbin/sendmail": "#!/run/real/sh\nexec /bin/cat >/dev/null\n",
}
CRONIE_PAM = b"""\
auth required pam_env.so
auth required pam_permit.so
account required pam_unix.so
session required pam_permit.so
"""
HERE_DOCUMENT = re.compile(
    rb"\{ (unset INPUT_FROM_CRONTAB; )?(?P<command>.*)\n\} <<('INPUT'\n|INPUT\n\$INPUT_FROM_CRONTAB\n)INPUT\n"
)
"""The form in which the import gives a command the text after its ``%``. An empty text needs no variable."""
INPUT = b"INPUT_FROM_CRONTAB="
ASK = b"""\
import time
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.system_cron import duplicates, machine, starts
here = machine.Machine()
active = duplicates.find_duplicates(load_once("/etc/cronstable.d").config.jobs, here, here.host)
now = time.time()
print(*(each.job.options.user for each in starts.select_started(active, here, int(now) // 60 * 60 + 120, now)))
"""


@dataclass(frozen=True, order=True)
class Run:
    """What a job's shell got, and what came of it. The output has the arguments and the input of ``/run/show``."""

    user: str
    command: bytes
    input: bytes
    shell: bytes
    directory: bytes
    ids: tuple[str, ...]
    variables: tuple[bytes, ...]
    output: bytes
    exit_code: int


@contextlib.contextmanager
def open_server(folder, cron, crontabs):
    """Yield a server that has these crontabs and their users. Skip the test if it cannot be made."""
    if not cron.program or not os.path.exists(cron.program):
        pytest.skip(f"the cron of {cron.name} is not installed: {cron.install}")
    if subprocess.run([*NAMESPACES, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this test needs root, for a mount namespace")
    programs = os.path.dirname(sys.executable)
    env = {"PATH": f"{programs}:/usr/sbin:/usr/bin:/sbin:/bin", "BIN": programs, "PROGRAM": str(cron.program)}
    with Shell(folder, env, ["sh", "-c", 'echo $$ >pid; exec "$@"', "sh", *NAMESPACES]) as shell:
        shell.run(SET_UP)
        yield Server(shell, f"/proc/{int((folder / 'pid').read_text())}/root", cron, crontabs)


class Server:
    """``root`` is where the test sees the server's files. ``crontabs`` has them by their path on the server."""

    def __init__(self, shell, root, cron, crontabs):
        self._shell, self._root, self._cron = shell, root, cron
        self._uids = {crontab.user: FIRST_UID + number for number, crontab in enumerate([TICK, *crontabs])}
        self._uids["root"] = 0
        self.crontabs = {self._choose_path(crontab): crontab for crontab in crontabs}
        self._add_programs()
        self._add_users()
        for crontab in crontabs:
            self._add_crontab(crontab)

    def read_crontabs(self):
        """Return the content, the owner and the mode of each crontab."""
        files = {path: self._locate(path) for path in self.crontabs}
        return {path: (file.read_bytes(), file.stat().st_uid, file.stat().st_mode) for path, file in files.items()}

    def run_cron(self):
        """Return the runs of the lines that have one of the cron's ``times``."""
        if EACH_MINUTE in self._cron.times:
            return self.run_cron_at(datetime(2030, 1, 1))
        self._shell.run(f"start_cron {self._cron.command}", "stop_cron")
        return self._collect_runs()

    def run_cron_at(self, minute):
        """Return the runs that cron starts when its clock goes on to ``minute``."""
        if not shutil.which("faketime"):
            pytest.skip("faketime is not installed: apt-get install faketime")
        self._add_crontab(TICK)
        self._shell.run(
            f"set_clock '{minute - timedelta(seconds=1)}'; start_cron {FAKE_CLOCK} {self._cron.command}",
            f"set_clock '{minute}'; wait_for has_ticked; wait_for cron_is_idle; stop_cron",
        )
        self._locate(self._choose_path(TICK)).unlink()
        return [run for run in self._collect_runs() if run.user != TICK.user]

    def list_left_to_cron(self, *, is_running):
        """Return the users whose imported jobs the daemon would leave to cron, a minute from now."""
        if is_running:
            self._shell.run(f"start_cron {self._cron.command}")
        self._write("/run/ask.py", ASK)
        users = self._shell.run("$BIN/python /run/ask.py").split()
        if is_running:
            self._shell.run("stop_cron")
        return users

    def run_daemon(self):
        """Return the runs of all imported jobs. Those of each minute become ``@reboot``, so that nothing waits."""
        for file in self._list_config():
            file.write_bytes(file.read_bytes().replace(b'schedule: "%s"' % EACH_MINUTE, b'schedule: "%s"' % AT_BOOT))
        self._shell.run(f"run_daemon -c {CONFIG} --log-format json")
        return self._collect_runs()

    def leave_cron(self):
        """Import the crontabs and switch. Return the import's messages."""
        messages = self._shell.run(f"cronstable import crontab --all --into {CONFIG} || [ $? = 1 ]")
        assert "Traceback" not in messages, messages
        self._shell.run(f"cronstable switch from-cron -c {CONFIG}")
        return messages

    def return_to_cron(self):
        self._shell.run("cronstable switch to-cron")

    def read_jobs(self):
        """Return the jobs that the import has written."""
        return [job for file in self._list_config() for job in yaml.safe_load(file.read_bytes())["jobs"]]

    def list_next(self, job, start, count):
        """Return the next times of an imported job, by ``cronstable next``."""
        command = f"cronstable next {shlex.quote(job)} -c {CONFIG} --from {start:%FT%T} -n {count} --json"
        answer = self._shell.run(f"{command} 2>/run/errors || {{ cat /run/errors; false; }}")
        return [datetime.fromisoformat(time).replace(tzinfo=None) for time in json.loads(answer)]

    def _list_config(self):
        return sorted(self._locate(CONFIG).glob("*.yaml"))

    def _choose_path(self, crontab):
        if not crontab.is_system:
            return f"{self._cron.spool}/{crontab.user}"
        return "/etc/crontab" if crontab.user == "root" else f"/etc/cron.d/{crontab.user}"

    def _add_crontab(self, crontab):
        path = self._choose_path(crontab)
        self._write(path, crontab.content, 0o644 if crontab.is_system else 0o600)
        if self._cron.users_own_crontabs and not crontab.is_system:
            os.chown(self._locate(path), self._uids[crontab.user], 0)

    def _add_programs(self):
        for path, text in PROGRAMS.items():
            self._write(path, text.encode(), 0o755)
        self._write(self._cron.command.split()[0], self._locate("/run/real/cron").read_bytes(), 0o755)
        self._write(self._cron.system_file, b"1\n")
        if self._cron.has_system_crontabs:
            self._locate("/etc/cron.d").mkdir()
            self._write("/etc/environment", b"SITE=everywhere\n")
        if self._cron is DEBIAN:
            self._write("/etc/default/locale", b"LANG=C.UTF-8\n")
        if self._cron is CRONIE:
            self._write("/etc/pam.d/crond", CRONIE_PAM)

    def _add_users(self):
        """Replace all accounts. Each user has one more group, and an empty home."""
        users = self._uids.items()
        staff = ",".join(name for name in self._uids if name != "root")
        tables = {
            "passwd": [f"{name}:x:{uid}:{uid}::/run/home/{name}:/bin/sh" for name, uid in users],
            "shadow": [f"{name}:*:::::::" for name in self._uids],
            "group": [*(f"{name}:x:{uid}:" for name, uid in users), f"staff:x:50:{staff}"],
        }
        for table, rows in tables.items():
            self._locate(f"/etc/{table}").write_text("\n".join(rows) + "\n")
        for name, uid in users:
            self._locate(f"/run/home/{name}").mkdir()
            os.chown(self._locate(f"/run/home/{name}"), uid, uid)

    def _collect_runs(self):
        runs = []
        for folder in list(self._locate("/run/seen").iterdir()):
            runs.append(self._read_run({file.name: file.read_bytes() for file in folder.iterdir()}))
            shutil.rmtree(folder)
        return runs

    def _read_run(self, seen):
        _, shell, _, command = seen["cmdline"].split(b"\0")[:-1]
        text = seen["input"]
        variables = seen["environ"].split(b"\0")[:-1]
        if found := HERE_DOCUMENT.fullmatch(command):
            command = found["command"]
            text = b"".join(each.removeprefix(INPUT) + b"\n" for each in variables if each.startswith(INPUT))
            variables = [each for each in variables if not each.startswith(INPUT)]
        status = seen["status"].decode(errors="replace")
        uid = int(re.search(r"Uid:\s*(\d+)", status)[1])
        return Run(
            user=next(name for name in self._uids if self._uids[name] == uid),
            command=command.strip(b" \t"),  # The import drops these. If one was escaped, the output differs.
            input=text,
            shell=shell,
            directory=seen["directory"],
            ids=tuple(" ".join(line.split()) for line in re.findall(r"(?m)^(?:Uid|Gid|Groups|Umask):.*", status)),
            variables=tuple(sorted(each for each in variables if not each.startswith(IGNORED_VARIABLES))),
            output=seen["output"],
            exit_code=int(seen["exit_code"]),
        )

    def _write(self, path, content, mode=0o644):
        file = self._locate(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        file.chmod(mode)

    def _locate(self, path):
        return Path(self._root + path)

"""Runs the same crontabs under Debian's cron and, after the commands of the page "From cron", under cronstable.

All lines are ``@reboot``, so nothing waits for a full minute. Shell functions stand in for sudo and systemctl.
"""

import email
import email.policy
import json
import os
import re
import shutil
import socket
import subprocess
import sys

import pytest

from tests.packaging.pages import REPO, Shell, read_blocks

pytestmark = pytest.mark.integration

PAGE = read_blocks("docs/install/from-cron.md")
NAMESPACES = ["unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
FILES = {
    "/etc/environment": 'PATH="/not/for/cron"\nexport REGION="eu west"\nLEVEL=site\n',
    "/etc/default/locale": "LANG=C.UTF-8\n",
    "/var/spool/cron/crontabs/alice": (
        "@reboot /run/see alice\n"
        "@reboot sh -c 'echo word-denied >&2; exit 2' | gzip >/dev/null\n"
        "@reboot test -x /absent && echo word-guarded\n"
        "LEVEL=own $HOME\nSHELL=/bin/bash\nMAILTO=ops@example.org,bob\n"
        "@reboot /run/see alice-bash ${BASH_VERSION:+bash}; echo word-failed; exit 3\n"
        'MAILTO=""\n'
        "@reboot /run/see alice-silent; echo word-silent\n"
    ),
    "/var/spool/cron/crontabs/bob": 'PATH=/run:/usr/bin:/bin\n@reboot see bob "$(cat)"%input\n@reboot echo word-bob\n',
    "/var/spool/cron/crontabs/left": "@reboot /run/see left\n",
    "/var/spool/cron/crontabs/gone": "@reboot /run/see gone\n",
    "/etc/crontab": "@reboot root run-parts /etc/cron.hourly\n@reboot root /run/see root; echo word-root\n",
    "/etc/cron.d/shop": "HOME=/run/seen\n@reboot bob /run/see shop\n",
    "/etc/cron.d/shop.bak": "@reboot root /run/see backup\n",
    "/etc/cron.d/typo": "@reboot root /run/see typo\nexport A=b\n",
    "/etc/cron.d/.placeholder": "",
    "/etc/cron.hourly/script": "#!/bin/sh\n/run/see package\n",
    "/run/see": '#!/bin/sh\n{ echo "$@"; id; pwd; umask; env; } >/run/seen/$1\n',
    "/usr/sbin/sendmail": "#!/bin/sh\ncat >/run/mail/.$$; mv /run/mail/.$$ /run/mail/$$-$(date +%N)\n",
}
JOBS = {"alice", "alice-bash", "alice-silent", "bob", "root", "shop"}
MAILS = {("alice", "word-denied"), ("ops@example.org, bob", "word-failed"), ("bob", "word-bob"), ("root", "word-root")}
SET_UP = r"""
mkdir layers; mount -t tmpfs none layers
for folder in /etc /usr/sbin /var/lib; do
  mkdir -p layers$folder/{upper,work}
  mount -t overlay -o lowerdir=$folder,upperdir=layers$folder/upper,workdir=layers$folder/work none $folder
done
for folder in /run /var/log /var/spool /etc/cron.d /etc/cron.hourly; do mount -t tmpfs -o mode=755 none $folder; done
mkdir -p /var/spool/cron/crontabs /run/{home,cronstable} /etc/systemd/system
mkdir -m 777 /run/{seen,mail}
rm -rf /etc/cronstable.d /var/lib/cronstable /etc/systemd/system/cronstable.* /usr/sbin/sendmail
for user in alice bob left gone; do userdel $user 2>/dev/null || true; done
useradd -m -d /run/home/alice -G adm alice
useradd -m -d /run/home/bob bob
useradd -m -d /run/home/left --expiredate 1 left
sudo() { "$@"; }
make() { :; }
# The checkout may be in root's home, so the user keeps the right to search folders, but not to connect or to write.
as() {
  setpriv --reuid $1 --regid $(id -g $1) --clear-groups {--inh-caps,--ambient-caps}=+dac_read_search \
    $BIN/cronstable "${@:2}"
}
systemctl() {
  case $1 in
    enable) env -i PATH=/daemon LANG=C.UTF-8 RUNTIME_DIRECTORY=/run $BIN/cronstable -c /etc/cronstable.d & daemon=$! ;;
    disable) kill $daemon; wait $daemon ;;
  esac
}
wait_for() { timeout 60 sh -c "until $1; do sleep 0.1; done"; }
boot_cron() {
  rm -f /run/crond.reboot
  cron -f & cron=$!
  wait_for '[ -e /run/seen/package ] && ! ps -o stat= --ppid '$cron' | grep -qv Z'
  kill $cron; wait $cron || true
}
"""
CROWD = """
import os, pwd, socket

def connect(uid, name="users"):
    os.seteuid(uid)
    client = socket.socket(socket.AF_UNIX)
    client.connect(f"/run/cronstable/{name}.sock")
    os.seteuid(0)
    return client

def ask(client):
    try:
        client.sendall(b"GET /jobs HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n")
        return client.recv(12)[9:].decode()
    except ConnectionError:
        return ""

of_alice = [connect(pwd.getpwnam("alice").pw_uid) for _ in range(300)]
of_strangers = [connect(uid) for uid in range(100_000, 100_300)]
counts = list(map(ask, of_alice)).count("200"), list(map(ask, of_strangers)).count("403")
print("answers:", *counts, ask(connect(pwd.getpwnam("bob").pw_uid)), ask(connect(0, "cronstable")))
"""
"""Prints how many connections of two crowds get an answer, and then the statuses for bob and for root."""
COLLECT = """python3 -c 'import glob, json, os
read = lambda folder: {os.path.basename(path): open(path).read() for path in glob.glob(folder + "/*")}
print(json.dumps([read("/run/seen"), read("/run/mail")]))'
rm -f /run/seen/* /run/mail/*"""


@pytest.fixture
def shell(tmp_path):
    if not shutil.which("cron") or not os.path.exists("/etc/debian_version"):
        pytest.skip("Debian's cron is not installed: apt-get install cron")
    if subprocess.run([*NAMESPACES, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this test needs root, for a mount namespace")
    folder = os.path.dirname(sys.executable)
    with Shell(tmp_path, {"PATH": f"{folder}:/usr/sbin:/usr/bin:/sbin:/bin", "BIN": folder}, NAMESPACES) as shell:
        shell.run(SET_UP, *(f"cat >{path} <<'END'\n{text}END" for path, text in FILES.items()))
        shell.run(
            "chmod 755 /run/see /usr/sbin/sendmail /etc/cron.hourly/script",
            "cd /var/spool/cron/crontabs; chmod 600 *; chown alice alice; chown bob bob",
            f"cd {REPO}",
        )
        yield shell


def collect(shell):
    """Return what each job has seen, and the recipients and the marked word of each mail."""
    seen, mails = json.loads(shell.run(COLLECT).splitlines()[-1])
    own = re.compile(r"CRONSTABLE_\w+=|USER=")  # Other crons set USER too, but Debian's does not.
    facts = {job: sorted(line for line in text.splitlines() if not own.match(line)) for job, text in seen.items()}
    parsed = [email.message_from_string(text, policy=email.policy.default) for text in mails.values()]
    return facts, sorted((mail["To"], re.findall(r"word-\w+", mail.get_content())[-1]) for mail in parsed)


def follow(shell, heading):
    return shell.run(PAGE[heading][0].replace("/opt/cronstable/bin", os.path.dirname(sys.executable)))


def check_users(shell):
    """Each user reaches her own jobs with the plain commands. One who holds many connections hinders no other."""
    host = socket.gethostname()
    shell.run("wait_for '[ -S /run/cronstable/users.sock ]'")
    status = shell.run("as bob status")
    assert set(re.findall(rf"{host}\.\S+", status)) == {f"{host}.bob.{name}" for name in ("see", "echo")}
    assert "word-bob" in shell.run(f"as bob logs {host}.bob.echo")
    assert "there is no job" in shell.run(f"! as alice logs {host}.bob.echo")
    assert "no job on this server came from your crontab" in shell.run("! as nobody status")
    assert f"{host}.bob.echo" in shell.run(f"as bob why {host}.bob.echo", f"as bob runs {host}.bob.echo")
    shell.run(f"as bob pause {host}.bob.see", f"as bob resume {host}.bob.see")
    assert "answers: 16 16 200 200" in shell.run(f"python3 - <<'END'{CROWD}END")


def test_jobs_see_the_same_and_the_same_people_get_mail(shell):
    assert sum(block.count("\n") for heading in ("Import", "Switch") for block in PAGE[heading]) == 7
    list_files = "cd /var/spool/cron/crontabs; stat -c '%n %U %a' *; cat * /etc/crontab /etc/cron.d/*; cd - >/dev/null"
    files = shell.run(list_files)
    shell.run("boot_cron")
    under_cron, mails = collect(shell)
    assert (set(under_cron), mails) == ({*JOBS, "package"}, sorted(MAILS))

    warnings = follow(shell, "Import")
    assert shell.run(list_files) == files
    assert "/etc/cron.d/typo:2: " in warnings
    assert "crontabs/left:1: PAM refuses" in warnings
    assert "cannot run a job as" not in warnings
    assert "to move at the switch: 9 lines; to stay with cron: 6 lines" in warnings
    *advisories, verdict = shell.run("cronstable --validate-config -c /etc/cronstable.d").splitlines()
    assert verdict == "/etc/cronstable.d: valid, 10 jobs"
    assert sum("cron runs line" in line for line in advisories) == 4
    unreported = re.findall(r"told of a failure of (.*?);", "\n".join(advisories))
    assert sorted(unreported) == sorted(["hello", f"{socket.gethostname()}.alice.see-alice-silent"])
    assert len(advisories) == 6
    follow(shell, "Switch")
    shell.run(f"wait_for '[ $(ls /run/seen | wc -l) -ge {len(JOBS)} -a $(ls /run/mail | wc -l) -ge {len(MAILS)} ]'")
    check_users(shell)
    shell.run("systemctl disable", "boot_cron")
    assert collect(shell) == (under_cron, mails)

    shell.run("boot_cron")
    assert collect(shell) == ({"package": under_cron["package"]}, [])

    shell.run("systemctl() { :; }")
    follow(shell, "Go back")
    assert shell.run(list_files) == files

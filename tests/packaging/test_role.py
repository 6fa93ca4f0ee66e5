"""The parts of the Ansible role that need no machine. tests/hosts/test_ansible.py runs the whole role."""

import base64
import contextlib
import json
import os
import re
import subprocess
import threading
import zipfile
from types import SimpleNamespace

import pytest
import yaml

from tests.conftest import LAST_RELEASE
from tests.packaging.pages import REPO

ROLE = REPO / "packaging/ansible/roles/cronstable"
ANSIBLE = REPO / ".venv/ansible/bin"
needs_ansible = pytest.mark.skipif(not ANSIBLE.exists(), reason="Ansible is not installed: make lint-ansible")

with pytest.MonkeyPatch.context() as patch:
    patch.syspath_prepend(ROLE / "module_utils")
    from cronstable_role import environments, files, probe, unit, upgrade
    from cronstable_role.plan import _compare_jobs, describe_lost_imports, list_risks


def write_tree(folder, texts):
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def read_tree(folder):
    paths = (path for path in folder.rglob("*") if path.is_file() and path.name != files.MANIFEST)
    return {str(path.relative_to(folder)): path.read_text() for path in paths}


def plan(folder, texts, user=0):
    wanted = {name: files.File(text.encode()) for name, text in texts.items()}
    return files.Deployment(folder, wanted, files.Account(user, os.getgid()))


@pytest.fixture(autouse=True)
def _without_sync(monkeypatch):
    """A sync would wait for the files of all other tests."""
    call = files.call
    monkeypatch.setattr(files, "call", lambda name, *rest, **keys: call(name.replace("sync", "true"), *rest, **keys))


@pytest.mark.parametrize(
    ("deployed", "by_hand", "wanted", "kept", "saved"),
    [
        pytest.param({"a": "1", "b/c": "1"}, {}, {"a": "2"}, {}, {}, id="edit and removal"),
        pytest.param({"b/c": "1"}, {"b/own": "x"}, {"a": "1"}, {"b/own": "x"}, {}, id="foreign file"),
        pytest.param({}, {"a": "1", "b/c": "x"}, {"a": "1", "b/c": "1"}, {}, {"b/c": "x"}, id="adoption"),
        pytest.param({"a": "1"}, {"a": "x"}, {"a": "1"}, {}, {"a": "x"}, id="edited on the node"),
        pytest.param({"-a": "1"}, {"-a": "x"}, {"b": "1"}, {}, {"-a": "x"}, id="edited and removed"),
        pytest.param({"a": "1", "b/c": "1"}, {}, {"a/c": "1", "b": "1"}, {}, {}, id="file and folder swap"),
        pytest.param({"a": "1"}, {files.MANIFEST: "{"}, {"b": "1"}, {"a": "1"}, {}, id="damaged manifest"),
    ],
)
def test_a_deployment_loses_only_what_the_role_wrote(deployed, by_hand, wanted, kept, saved, tmp_path):
    folder, backups = tmp_path / "etc", tmp_path / "backups"
    plan(folder, deployed).apply(backups)
    write_tree(folder, by_hand)
    before, deployment = read_tree(folder), plan(folder, wanted)
    with deployment.stage() as staged:
        assert (read_tree(folder), read_tree(staged)) == (before, wanted | kept)
    assert (deployment.has_changes, deployment.foreign) == (True, list(kept))

    deployment.apply(backups)
    assert read_tree(folder) == wanted | kept
    assert [read_tree(backup) for backup in backups.glob("*")] == ([saved] if saved else [])
    assert {(folder / name).stat().st_mode & 0o777 for name in wanted} == {0o640}
    assert not plan(folder, wanted).has_changes
    assert set(os.listdir(tmp_path)) <= {"etc", "backups"}


IMPORTED = "defaults:\n  importedFrom:\n    host: web1\n"
PRINTED = (REPO / "tests/compatibility/release_2_9/data/from-cron.yaml").read_text()


@pytest.mark.parametrize("text", [IMPORTED, PRINTED], ids=["importedFrom", "printed"])
@pytest.mark.parametrize(
    ("is_deployed", "wanted", "is_lost"),
    [
        pytest.param(False, {"a.yaml": "{}"}, False, id="taken over"),
        pytest.param(False, {"b.yaml": ""}, False, id="left alone"),
        pytest.param(False, {"a.yaml": "{}# another server's"}, True, id="overwritten"),
        pytest.param(True, {"a.yaml": "{}# edited"}, False, id="edited"),
        pytest.param(True, {"a.yaml": "jobs: []"}, True, id="emptied"),
        pytest.param(True, {"b.yaml": ""}, True, id="removed"),
    ],
)
def test_the_loss_of_an_imported_file_is_a_risk(text, is_deployed, wanted, is_lost, tmp_path):
    folder = tmp_path / "etc"
    write_tree(folder, {"a.yaml": text})
    if is_deployed:
        plan(folder, {"a.yaml": text, "own.yaml": "# importedFrom: nowhere"}).apply(tmp_path)
    deployment = plan(folder, {name: content.format(text) for name, content in wanted.items()})
    assert list(describe_lost_imports(deployment)) == (["imported:a.yaml"] if is_lost else [])


def test_only_root_can_read_an_imported_file(tmp_path):
    folder, texts = tmp_path / "etc", {"a.yaml": IMPORTED, "b.yaml": PRINTED, "c.yaml": "jobs: []"}
    plan(folder, texts).apply(tmp_path)
    assert [(folder / name).stat().st_mode & 0o777 for name in texts] == [0o600, 0o600, 0o640]
    assert not plan(folder, texts).has_changes

    with pytest.raises(files.Failure, match=r"a\.yaml.*User=root"):
        plan(folder, texts, user=1)
    plan(folder, {"b.yaml": PRINTED}, user=1).apply(tmp_path)
    assert (folder / "b.yaml").stat().st_mode & 0o777 == 0o640


def test_nothing_is_written_through_a_link(tmp_path):
    write_tree(tmp_path, {"elsewhere/token": "old", "etc/own/file": "x"})
    folder = tmp_path / "etc"
    (folder / "secrets").symlink_to(tmp_path / "elsewhere")
    (folder / "token").symlink_to(tmp_path / "elsewhere/token")
    for name in ("secrets/token", "own"):
        with pytest.raises(files.Failure, match="move it away"):
            plan(folder, {name: "new"}).apply(tmp_path / "backups")
    plan(folder, {"token": "new"}).apply(tmp_path / "backups")
    assert ((folder / "token").read_text(), read_tree(tmp_path / "elsewhere")) == ("new", {"token": "old"})


def test_a_reader_never_sees_half_of_a_deployment(tmp_path):
    folder, names, stop, seen = tmp_path / "etc", "abcdefgh", threading.Event(), []
    plan(folder, dict.fromkeys(names, "0")).apply(tmp_path)

    def read():
        while not stop.is_set():
            for name in names:
                # The old folder can be removed in the middle of one lookup.
                with contextlib.suppress(FileNotFoundError):
                    seen.append((folder / name).read_text())

    reader = threading.Thread(target=read)
    reader.start()
    try:
        for version in "12345":
            plan(folder, dict.fromkeys(names, version)).apply(tmp_path)
    finally:
        stop.set()
        reader.join()
    assert seen == sorted(seen)


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("/etc/cronstable.d/db.yaml:3:7  'sesame' is no number", "/etc/cronstable.d/db.yaml:3:7  (not shown"),
        ("    command: a -> b sesame  [/etc/cronstable.d/db.yaml:4]", "    /etc/cronstable.d/db.yaml:4  (not shown"),
        ("/etc/cronstable.d/x/../db.yaml:1:1  sesame", "/etc/cronstable.d/x/../db.yaml:1:1  (not shown"),
        ("/etc/cronstable.d/a.yaml:1:1  'open-1234' is no URL", "/etc/cronstable.d/a.yaml:1:1  '***' is no URL"),
    ],
)
def test_the_output_has_nothing_of_an_encrypted_file(line, shown):
    secrets = {"db.yaml": b"password: sesame\n", "secrets/hook": b"open-1234\n"}
    (hidden,) = files.hide_secrets(line, {name: files.File(data, is_secret=True) for name, data in secrets.items()})
    assert hidden.startswith(shown)
    assert "sesame" not in hidden


def test_the_commands_still_print_the_words_that_the_role_looks_for():
    source = (REPO / "cronstable_daemon/features/control/drain_commands.py").read_text()
    assert [words for words in upgrade.NO_DRAIN if words not in source] == []


@pytest.mark.parametrize(("final_id", "shown"), [("old", "no job would change"), ("new", "the job-set IDs differ")])
def test_the_staged_path_is_no_change_of_the_jobs(final_id, shown, tmp_path):
    def run(*arguments, environment, staged=None):
        """The daemon does not have the certificate of the staged files."""
        text = '{"running": "old", "configured": "new"}' if "--json" in arguments else "the job-set IDs differ"
        return subprocess.CompletedProcess(arguments, 1 if staged else 3, text, "")

    assert _compare_jobs(SimpleNamespace(run=run), tmp_path, tmp_path, final_id).strip() == shown


class FakeService:
    """A single daemon. It starts whatever is installed, and is unhealthy if that has the word "broken"."""

    running = None

    def control(self, verb):
        self.running = (environments.CURRENT.resolve().name, *unit.Additions.read()) if verb == "start" else None

    def check_health(self):
        if "broken" in self.running:
            raise files.Failure("not ready")

    def fetch_summary(self, *_):
        return {"version": self.running[0], "node_name": "a", "nodes": {"total": 1}, "jobs": {"running": 0}}

    def find_account(self):
        return SimpleNamespace(group=os.getgid())


@pytest.mark.parametrize(
    ("wanted", "running", "kept"),
    [
        (("new", "", "B=1"), ("new", "", "B=1"), "new old"),
        (("old", "Nice=5", ""), ("old", "Nice=5", ""), "broken new old"),
        (("broken", "Nice=5", ""), ("old", "", "A=1"), "broken new old"),
        (("new", "broken", "B=1"), ("old", "", "A=1"), "broken new old"),
    ],
)
def test_a_node_that_fails_goes_back_to_its_version_and_unit(wanted, running, kept, tmp_path, monkeypatch):
    paths = {environments: ("CURRENT", "VERSIONS", "UNIT"), unit: ("OVERRIDE", "VARIABLES"), upgrade: ("CONFIG",)}
    for module, names in paths.items():
        for name in names:
            monkeypatch.setattr(module, name, tmp_path / name)
    monkeypatch.setattr(environments, "call", lambda *command: subprocess.CompletedProcess(command, 0, "", ""))
    service, versions = FakeService(), environments.VERSIONS
    for name in ("old", "new", "broken"):
        write_tree(versions / name, {".complete": "", "bin/python": "", "UNIT": name})
    upgrade.switch(service, versions / "old", unit.Additions("", "A=1"))
    service.control("start")

    with pytest.raises(files.Failure, match="runs old again") if "broken" in wanted else contextlib.nullcontext():
        upgrade.upgrade(service, versions / wanted[0], unit.Additions(*wanted[1:]), 0, 0)
    assert (service.running, environments.UNIT.read_text()) == (running, running[0])
    assert sorted(os.listdir(versions)) == kept.split()


def test_a_released_unit_that_was_installed_by_hand_is_replaced_unless_it_is_edited(
    export_release, tmp_path, monkeypatch
):
    monkeypatch.setattr(environments, "CURRENT", tmp_path / "by-hand")
    monkeypatch.setattr(environments, "UNIT", tmp_path / "UNIT")
    write_tree(tmp_path / "new", {"UNIT": "new"})
    released = (export_release(LAST_RELEASE) / "packaging/systemd/cronstable.service").read_text()
    for text, chosen in [(released, "new/UNIT"), (released + "Nice=5\n", "UNIT")]:
        environments.UNIT.write_text(text)
        assert environments.find_unit(tmp_path / "new") == tmp_path / chosen


@pytest.mark.parametrize("variables", [{"A B": "1"}, {"A": True}, {"A": None}, {"A": 3.10}, {"A": ["1"]}, "A=1"])
def test_a_variable_that_would_not_arrive_as_written_is_refused(variables):
    with pytest.raises(files.Failure, match="cronstable_unit_variables"):
        unit.decode(base64.b64encode(json.dumps(["", variables]).encode()))


def test_the_values_to_hide_can_be_read_from_the_file_of_variables():
    variables = {"A": 'a="b" $c \\n\\', "B": "two\nlines", "C": ""}
    assert unit.decode(base64.b64encode(json.dumps(["", variables]).encode())).list_values() == [*variables.values()]


SITE = """
cluster: {backend: postgres, postgres: {url: "postgresql://me:sesame@db/cron?password=sesame&sslmode=require", ttl: 15}}
state: {path: /var/lib/state}
jobs:
  - {name: export, command: "true", schedule: "@daily", onMissed: run-all}
  - {name: "charge, EU", command: "true", after: [export]}
  - {name: sync, command: "true", schedule: "@daily"}
"""


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("@db/", "@db2/", ["store"]),
        ("sslmode=require", "port=5433", ["store"]),
        ("ttl: 15", "electionName: other", ["store"]),
        ("/lib/state", "/lib/other", ["store"]),
        ("cluster:", "#", ["store"]),
        ("ttl: 15", "ttl: 30", []),
        ("sesame", "sesame2", []),
        ("=require", "=verify-full", []),
        ("- {name: sync", "#", []),
        ('- {name: "charge', "#", ["remove:charge%2C%20EU"]),
        ("export", "orders", ["remove:export"]),
    ],
)
def test_only_a_harmful_edit_needs_a_confirmation(old, new, words, tmp_path):
    write_tree(tmp_path, {"old/a.yaml": SITE, "new/a.yaml": SITE.replace(old, new)})
    before, after = (probe.describe(str(tmp_path / name)) for name in ("old", "new"))
    risks = dict(list_risks(before, after, is_encrypted=False))
    assert list(risks) == words
    assert "sesame" not in str(risks)
    assert "=" not in str(dict(list_risks(before, after, is_encrypted=True)))


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("jobs: []", "no file sets web.listen"),
        ("web: {listen: ['https://*:8080'], tls: {cert: a.pem, key: a.key}}", "give the full paths"),
        ("web: {listen: ['https://*:8080'], tls: {cert: a.pem, key: a.key, clientCa: ca.pem}}", "unix://"),
        ("web: {listen: ['http://*:1'], authTokens: [{label: a, scopes: [control], jobs: [a], value: x}]}", "`local`"),
    ],
)
def test_files_that_would_lock_the_role_out_are_refused(text, problem, tmp_path):
    write_tree(tmp_path, {"a.yaml": text})
    assert problem in probe.describe(str(tmp_path))["web_problems"][0]


def test_each_variable_has_a_default_a_type_and_a_description():
    defaults = yaml.safe_load((ROLE / "defaults/main.yml").read_text())
    types = yaml.safe_load((ROLE / "meta/argument_specs.yml").read_text())["argument_specs"]["main"]["options"]
    described = re.findall(r"(?m)^\| `(cronstable_\w+)`", (REPO / "docs/reference/ansible.md").read_text())
    assert list(defaults) == list(types) == described


@pytest.fixture
def run(tmp_path):
    """Runs a program of Ansible, and returns its output."""

    def run(program, *arguments):
        variables = {"HOME": str(tmp_path), "LC_ALL": "C.UTF-8", "ANSIBLE_ROLES_PATH": str(ROLE.parent)}
        command = [ANSIBLE / program, *arguments, "--vault-password-file=key"]
        done = subprocess.run(
            command, cwd=tmp_path, env=os.environ | variables, input="", capture_output=True, text=True
        )
        return done.stdout + done.stderr

    write_tree(tmp_path, {"key": "key", "hosts": "localhost ansible_connection=local"})
    return run


@pytest.mark.integration
@needs_ansible
def test_the_guard_takes_each_confirmation_only_from_the_command_line(run, tmp_path):
    def review(deployed, *options, **variables):
        node = {"cronstable_plan": {"risks": {"store": "It moves.", "code:9.0": "It is new."}, "commit": deployed}}
        write_tree(tmp_path, {"host_vars/localhost.json": json.dumps(node | variables)})
        output = run("ansible-playbook", "-i", "hosts", "play.yml", *options)
        return "failed=0" in output, output

    play = {"hosts": "all", "gather_facts": False, "tasks": [{"import_role": "name=cronstable tasks_from=review"}]}
    write_tree(tmp_path, {"play.yml": json.dumps([play]), "cronstable.d/a.yaml": ""})
    commit = "git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m edit; git rev-parse HEAD;"
    script = f"git init -q; git add .; {commit * 3} git checkout -q HEAD~"
    older, _, newer = subprocess.check_output(["sh", "-ec", script], cwd=tmp_path, text=True).split()

    assert review(older, "-e", "cronstable_confirm=store")[0]
    passes, output = review(newer, "-e", "cronstable_confirm=store")
    assert (passes, f"-e cronstable_confirm=history:{newer[:8]},store" in output) == (False, True)
    passes, output = review(older, "-e", "cronstable_guard=true")
    assert (passes, "-e cronstable_confirm=code:9.0,store" in output) == (False, True)
    passes, output = review(older, cronstable_confirm="store")
    assert (passes, "give it with -e" in output) == (False, True)
    passes, output = review(newer, cronstable_guard=False)
    assert (passes, output.count("WARNING (localhost)")) == (True, 3)
    passes, output = review(older, cronstable_guard=False, cronstable_plan={"risks": {"imported:a": "", "store": ""}})
    assert (passes, '-e cronstable_confirm=imported:a"' in output) == (False, True)


@pytest.mark.integration
@needs_ansible
def test_ansible_reads_the_folder_and_names_the_wheels_after_their_code(run, tmp_path):
    def write_wheel(version, code, readme):
        with zipfile.ZipFile(tmp_path / f"wheels/cronstable-{version}-py3-none-any.whl", "w") as wheel:
            wheel.writestr("cronstable.py", code)
            wheel.writestr("cronstable.dist-info/METADATA", readme)
        return run("ansible-playbook", "-i", "hosts", "play.yml")

    tasks = [
        {"import_role": {"name": "cronstable", "tasks_from": "read"}},
        {"debug": {"msg": "<{{ cronstable_bundle.name }} {{ cronstable_files }}>"}},
    ]
    play = {"hosts": "all", "gather_facts": False, "vars": {"cronstable_wheels": "wheels"}, "tasks": tasks}
    write_tree(tmp_path, {"play.yml": json.dumps([play]), "wheels/README": ""})
    write_tree(tmp_path / "cronstable.d", {"a.yaml": "{{ a }}", "a.yaml~": "", ".git/HEAD": "", "secrets/b": "sesame"})
    (tmp_path / "cronstable.d/a.yaml").chmod(0o755)
    assert "rror" not in run("ansible-vault", "encrypt", "cronstable.d/secrets/b")

    outputs = [write_wheel("2.6.0", code, readme) for code, readme in ("aa", "ab", "bb")]
    (first, encoded), (same, _), (other, _) = (re.search(r"<(2\S+) (\S+)>", output).groups() for output in outputs)
    assert first == same != other
    assert files.decode(encoded) == {"a.yaml": (b"{{ a }}", 0o750, False), "secrets/b": (b"sesame", 0o640, True)}
    assert "has 2 wheels of cronstable" in write_wheel("2.5.0", "a", "a")

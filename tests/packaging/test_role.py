"""The parts of the Ansible role that need no machine. tests/hosts/test_ansible.py runs the whole role."""

import contextlib
import importlib
import json
import os
import re
import subprocess
import threading
import zipfile

import pytest
import yaml

from tests.packaging.pages import REPO

ROLE = REPO / "packaging/ansible/roles/cronstable"
ANSIBLE = REPO / ".venv/ansible/bin"

with pytest.MonkeyPatch.context() as patch:
    patch.syspath_prepend(ROLE / "module_utils")
    files, steps, upgrade = (importlib.import_module(f"cronstable_role.{n}") for n in ("files", "steps", "upgrade"))


def write_tree(folder, texts):
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def read_tree(folder):
    paths = (path for path in folder.rglob("*") if path.is_file() and path.name != files.MANIFEST)
    return {str(path.relative_to(folder)): path.read_text() for path in paths}


def plan(folder, texts):
    return files.Deployment(folder, {name: files.File(text.encode()) for name, text in texts.items()}, os.getgid())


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
    sources = "".join(
        (REPO / "cronstable_builtin" / n).read_text() for n in ("control/draining.py", "remote/node_options.py")
    )
    assert [words for words in (*upgrade.NO_DRAIN, steps.NO_API) if words not in sources] == []


def test_each_variable_has_a_default_a_type_and_a_description():
    defaults = yaml.safe_load((ROLE / "defaults/main.yml").read_text())
    types = yaml.safe_load((ROLE / "meta/argument_specs.yml").read_text())["argument_specs"]["main"]["options"]
    described = re.findall(r"(?m)^\| `(cronstable_\w+)`", (REPO / "docs/reference/ansible.md").read_text())
    assert list(defaults) == list(types) == described


@pytest.mark.integration
@pytest.mark.skipif(not ANSIBLE.exists(), reason="Ansible is not installed: make lint-ansible")
def test_ansible_reads_the_folder_and_names_the_wheels_after_their_code(tmp_path):
    def run(program, *arguments):
        variables = {"HOME": str(tmp_path), "LC_ALL": "C.UTF-8", "ANSIBLE_ROLES_PATH": str(ROLE.parent)}
        command = [ANSIBLE / program, *arguments, "--vault-password-file=key"]
        done = subprocess.run(
            command, cwd=tmp_path, env=os.environ | variables, input="", capture_output=True, text=True
        )
        return done.stdout + done.stderr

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
    write_tree(tmp_path, {"hosts": "localhost ansible_connection=local", "play.yml": json.dumps([play])})
    write_tree(tmp_path, {"key": "key", "wheels/README": ""})
    write_tree(tmp_path / "cronstable.d", {"a.yaml": "{{ a }}", "a.yaml~": "", ".git/HEAD": "", "secrets/b": "sesame"})
    (tmp_path / "cronstable.d/a.yaml").chmod(0o755)
    assert "rror" not in run("ansible-vault", "encrypt", "cronstable.d/secrets/b")

    outputs = [write_wheel("2.6.0", code, readme) for code, readme in ("aa", "ab", "bb")]
    (first, encoded), (same, _), (other, _) = (re.search(r"<(2\S+) (\S+)>", output).groups() for output in outputs)
    assert first == same != other
    assert files.decode(encoded) == {"a.yaml": (b"{{ a }}", 0o750, False), "secrets/b": (b"sesame", 0o640, True)}
    assert "has 2 wheels of cronstable" in write_wheel("2.5.0", "a", "a")

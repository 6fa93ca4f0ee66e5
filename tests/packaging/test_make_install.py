"""The choices and the upgrades of `make install`, with a stand-in for pip. test_pages.py runs the real one."""

import importlib.util
import json
import subprocess

import pytest

from tests.packaging.pages import REPO


@pytest.fixture
def script(tmp_path):
    """The installer. Its environments have a command that runs ``script.body``, and prints the requirements."""
    spec = importlib.util.spec_from_file_location("install", REPO / "packaging/install.py")
    spec.loader.exec_module(module := importlib.util.module_from_spec(spec))

    def build(environment, requirements):
        (environment / "bin").mkdir(parents=True)
        (environment / "pyvenv.cfg").touch()
        (environment / "bin/cronstable").write_text(f"#!/bin/sh\n{module.body}\necho '{' '.join(requirements)}'")
        (environment / "bin/cronstable").chmod(0o755)

    module.build, module.body, module.UNIT = build, "", tmp_path / "unit"
    return module


@pytest.fixture
def current(tmp_path):
    return tmp_path / "lib/cronstable"


@pytest.fixture
def install(script, tmp_path):
    def call(**variables):
        script.main({"PREFIX": str(tmp_path), **variables})
        said = subprocess.check_output(tmp_path / "bin/cronstable", text=True).strip()
        return said.replace(f"{REPO}/plugins/cronstable-", "").replace(str(REPO), ".")

    return call


def add_package(environment, name, files=()):
    folder = environment / f"lib/python3/site-packages/{name}-1.dist-info"
    folder.mkdir(parents=True)
    for file, text in {"METADATA": f"Name: {name}\nVersion: 1\n", **dict(files)}.items():
        (folder / file).write_text(text)


def run_python_of(environment):
    process = subprocess.Popen(
        [environment / "bin/python3", "-c", "echo; read line"],
        executable="bash",
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    process.stdout.readline()
    return process


@pytest.mark.parametrize(
    ("variables", "installed"),
    [
        ({}, ". calendars flow fs logs notify-webhook"),
        ({"PLUGINS": ""}, "."),
        ({"PLUGINS": "cronstable-ssh, logs", "EXTRAS": "s3,sentry", "PACKAGES": "./x"}, ".[sentry] logs[s3] ssh ./x"),
    ],
)
def test_the_variables_choose(install, variables, installed):
    assert install(**variables) == installed


@pytest.mark.parametrize("variable", ["PLUGINS", "EXTRAS", "DESTDIR"])
def test_a_bad_variable_writes_nothing(script, install, tmp_path, variable):
    with pytest.raises(script.Failure, match=variable):
        install(**{variable: "postgress"})
    assert list(tmp_path.iterdir()) == []


def test_root_installs_what_the_unit_runs(script):
    unit = (REPO / "packaging/systemd/cronstable.service").read_text()
    assert f"ExecStart={script.SYSTEM.current}/bin/cronstable -c {script.SERVICE_CONFIG}\n" in unit


def test_an_upgrade_of_the_service_names_a_missing_exemption(script, tmp_path, capsys):
    script.UNIT, script.NEEDRESTART_EXEMPTION = tmp_path / "cronstable.service", tmp_path / "exemption"
    for file, is_named in [(script.UNIT, True), (script.NEEDRESTART_EXEMPTION, False)]:
        file.touch()
        script.print_service_steps()
        assert ("packaging/needrestart/cronstable.conf" in capsys.readouterr().out) == is_named


def test_an_upgrade_keeps_what_was_added(install, current):
    install()
    for name in ("cronstable", "cronstable_etcd", "sentry_sdk", "urllib3"):
        add_package(current, name)
    add_package(current, "own", {"REQUESTED": "", "direct_url.json": json.dumps({"url": "file:///own"})})
    assert install() == ".[sentry] etcd own @ file:///own"


def test_a_plugin_of_unknown_origin_is_not_looked_up_by_name(script, install, current):
    install()
    add_package(current, "own", {"REQUESTED": "", "entry_points.txt": "[cronstable.plugins]\nown = own"})
    with pytest.raises(script.Failure, match="name it in PACKAGES"):
        install()


@pytest.mark.parametrize("body", ["exit 1", '[ "$1" != --validate-config ] || exit 1'])
def test_a_failed_upgrade_changes_nothing(script, install, current, tmp_path, body):
    script.SYSTEM = script.choose_layout({"PREFIX": str(tmp_path)})
    install()
    before, script.body = (current.resolve(), sorted(tmp_path.rglob("*"))), body
    with pytest.raises(script.Failure, match="the new version"):
        install()
    assert (current.resolve(), sorted(tmp_path.rglob("*"))) == before


def test_only_unused_environments_are_removed(install, current):
    install()
    made = [current.resolve()]
    with run_python_of(made[0]):
        for _ in range(3):
            install()
            made.append(current.resolve())
    assert [path.exists() for path in made] == [True, False, True, True]


def test_an_environment_made_by_hand_is_kept_and_replaced_once_it_is_idle(script, install, current, tmp_path):
    script.build(current, ["old"])
    with run_python_of(current) as daemon, pytest.raises(script.Failure, match=f"process {daemon.pid} "):
        install()
    assert install(PLUGINS="fs") == ". fs"
    assert list(tmp_path.glob("lib/cronstable-versions/by-hand-*/bin/cronstable"))


@pytest.mark.parametrize(
    ("file", "reason"),
    [
        ("bin/cronstable", "another installation"),
        ("lib/cronstable/.complete", "Ansible"),
        ("lib/cronstable/Makefile", "not a Python environment"),
    ],
)
def test_the_files_of_others_are_not_replaced(script, install, tmp_path, file, reason):
    (tmp_path / file).parent.mkdir(parents=True)
    (tmp_path / file).touch()
    with pytest.raises(script.Failure, match=reason):
        install()

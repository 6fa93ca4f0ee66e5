"""Runs the Dockerfile's steps in a temporary directory. ``test_on_docker.py`` builds the image."""

import json
import re
import shlex

import pytest
import yaml

from tests.packaging.pages import REPO, read_blocks, slow_install

pytestmark = pytest.mark.integration

_, BUILD, FINAL = (REPO / "Dockerfile").read_text().replace("\\\n", "").split("\nFROM ")


def find_steps(stage, instruction):
    return re.findall(rf"^{instruction} (.*)", stage, re.MULTILINE)


def relocate(text, root):
    return re.sub(r"/(opt|etc|usr/src|var/lib)/cronstable", rf"{root}/cronstable", text)


def prepare_build(shell, root, arguments):
    """Carry out the build stage's ARG and COPY steps, and return its RUN step as a command."""
    shell.run("mkdir context && cd context", f"export {' '.join(find_steps(BUILD, 'ARG'))} {arguments}")
    for step in find_steps(BUILD, "COPY"):
        *sources, target = step.split()
        assert {f"!{name}" for name in sources} <= set((REPO / ".dockerignore").read_text().split())
        shell.run(shlex.join(["cp", "-r", *(str(REPO / name) for name in sources), target]))
    (script,) = find_steps(BUILD, "RUN")
    return shlex.join(["sh", "-c", relocate(script, root)])


@slow_install
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("PLUGINS='fs, cronstable-etcd'", {"cronstable-fs", "cronstable-etcd"}),
        ("", {path.name for path in REPO.glob("plugins/*")}),
        ("PLUGINS= EXTRAS=sentry", set()),
    ],
)
def test_the_install_steps_give_a_healthy_daemon(shell, tmp_path, free_ports, arguments, expected):
    (port,) = free_ports(1)

    def run(text):
        return shell.run(relocate(text, tmp_path).replace("0.0.0.0", "127.0.0.1").replace(":8080", f":{port}"))

    def read_command(instruction):
        return shlex.join(json.loads(*find_steps(FINAL, instruction)))

    shell.run(prepare_build(shell, tmp_path, arguments), "cd .. && rm -r context")
    run(f"export {' '.join(find_steps(FINAL, 'ENV'))}")
    plugins = json.loads(run("cronstable plugins --json"))
    assert {plugin["distribution"] for plugin in plugins if plugin["ok"] and not plugin["builtin"]} == expected
    assert any(tmp_path.glob("cronstable/lib/*/site-packages/sentry_sdk")) == ("sentry" in arguments)

    check = json.loads(*find_steps(FINAL, "HEALTHCHECK .* CMD"))[-1].rpartition("exec ")[2]
    assert run(f"{check} 2>/dev/null || echo $?") == "1\n"
    (configure,) = read_blocks("docs/install/one-machine.md")["Configure"]
    run(configure)
    run("echo 'jobs: [{name: typo, command: x, schedule: never}]' > cronstable.d/typo.yaml")
    assert run(f"cronstable --validate-config {read_command('CMD')} 2>/dev/null || echo $?") == "1\n"
    # The guide's next block needs Docker to write the token.
    run("export CRONSTABLE_TOKEN_FILE=/var/lib/cronstable/token")
    run('mkdir -p "$(dirname "$CRONSTABLE_TOKEN_FILE")" && echo sesame > "$CRONSTABLE_TOKEN_FILE"')
    run(f"{read_command('ENTRYPOINT')} {read_command('CMD')} &")
    run(f"{check} --wait 60; cronstable run hello --wait")
    assert ("state store: " in run("cronstable status || true")) == ("cronstable-fs" in expected)


def test_an_unknown_plugin_fails_the_build(shell, tmp_path):
    output = shell.run(prepare_build(shell, tmp_path, "PLUGINS=etdc") + " || echo failed")
    assert re.fullmatch(r"PLUGINS: there is no plugin 'etdc'; choose from: .*etcd.*\nfailed\n", output)


def test_the_image_and_the_chart_use_the_same_unprivileged_user():
    pod = yaml.safe_load((REPO / "packaging/helm/cronstable/values.yaml").read_text())["podSecurityContext"]
    assert find_steps(FINAL, "USER") == [f"{pod['runAsUser']}:{pod['runAsGroup']}"]
    assert pod["runAsUser"] > 0


@pytest.mark.parametrize("path", sorted(REPO.glob("example/*/docker-compose.yml")), ids=lambda path: path.parent.name)
def test_the_examples_build_this_dockerfile(path):
    builds = [
        service["build"] for service in yaml.safe_load(path.read_text())["services"].values() if "build" in service
    ]
    assert builds
    for build in builds:
        assert (path.parent / build["context"] / build.get("dockerfile", "Dockerfile")).samefile(REPO / "Dockerfile")
        assert all((REPO / "plugins" / f"cronstable-{name}").is_dir() for name in build["args"]["PLUGINS"].split())

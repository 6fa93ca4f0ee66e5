"""The documentation matches the code: names, keys, reasons, endpoints, commands and examples."""

import ast
import inspect
import os
import re
import runpy
from annotationlib import Format
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC
from pathlib import Path

import pytest

from cronstable import api
from cronstable.config import LoadResult, compose_schema, format_findings, load
from cronstable.cron.expression import Schedule
from cronstable.model.decision import REASON_KINDS, Reason
from cronstable.model.run_date import compute_date
from cronstable.model.runs import RunKey
from cronstable.plugin import hookspecs
from cronstable.plugin.manager import Plugins, load_plugins
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin.web.server.app import Api
from cronstable_daemon.builtin.web.server.auth import AccessControl
from cronstable_daemon.builtin.web.server.tls_contexts import TlsContexts
from cronstable_daemon.builtin.web.settings import WebSettings
from cronstable_daemon.engine.occurrences.ids import build_occurrence_env
from cronstable_daemon.http_api.refusal_codes import Code

REPO = Path(__file__).parents[2]
DOCS = REPO / "docs"
README = REPO / "README.md"
PAGES = sorted([README, *DOCS.rglob("*.md"), *(REPO / "example").rglob("*.md")])
EXAMPLES = ("single", *(f"filesystem-cluster/node-{name}.yaml" for name in "abc"))


def read_page(name: str) -> str:
    return (DOCS / name).read_text(encoding="utf-8")


def read_plugin_guide() -> str:
    pages = sorted(DOCS.glob("plugins/*.md"))
    return "\n".join(page.read_text(encoding="utf-8") for page in pages)


def read_plugin_reference() -> str:
    pages = sorted(DOCS.glob("reference/plugin-*.md"))
    return "\n".join(page.read_text(encoding="utf-8") for page in pages)


def parse_table_rows(text: str) -> Iterator[list[str]]:
    for line in text.splitlines():
        if line.startswith("| "):
            yield [cell.strip() for cell in line.strip("|").split("|")]


@pytest.fixture(scope="module")
def plugins() -> Plugins:
    return load_plugins(os.environ)


@pytest.fixture(scope="module")
def render(plugins: Plugins) -> Callable[[str], str]:
    """A function that regenerates a page as ``make docs`` does."""
    render_page = runpy.run_path(str(DOCS / "build.py"))["render_page"]
    schema = compose_schema(plugins)
    return lambda text: render_page(text, schema)


def load_config(path: Path, plugins: Plugins, environ: Mapping[str, str]) -> LoadResult:
    return load(str(path), plugins=plugins, environ=environ, hostname="host", now=0)


# -- pages and code ---------------------------------------------------------------------------------------------------


def test_the_configuration_page_has_every_key_of_the_schema_and_no_other(render: Callable[[str], str]) -> None:
    text = read_page("reference/configuration.md")
    shown = {row[0]: row[2] for row in parse_table_rows(text) if len(row) == 4}
    wanted = {row[0]: row[2] for row in parse_table_rows(render(text)) if len(row) == 4}
    assert len(wanted) > 100
    assert shown == wanted, "run: make docs"


def test_the_plugin_guide_shows_or_links_the_current_example_code(render: Callable[[str], str]) -> None:
    text = read_plugin_guide()
    modules = [path.relative_to(REPO) for path in (REPO / "example").glob("plugin-*/src/*/*.py")]
    assert modules
    assert [path for path in modules if f"<!-- file: {path} -->" not in text and f"/{path})" not in text] == []
    assert "<!-- file: example/plugin-lease/tests/test_lease.py -->" in text
    assert text == render(text), "run: make docs"


def test_the_plugin_reference_shows_the_current_docstrings(render: Callable[[str], str]) -> None:
    text = read_plugin_reference()
    assert text.count("\n### ") >= 40
    assert text == render(text), "run: make docs"


def test_the_plugin_reference_describes_each_name_once() -> None:
    text = read_plugin_reference()
    entries = re.findall(r"^### (\w+)$", text, re.MULTILINE)
    alias_blocks = re.findall(r"<!-- aliases: .*?<!-- end -->", text, re.DOTALL)
    aliases = re.findall(r"^(\w+) = ", "\n".join(alias_blocks), re.MULTILINE)
    table = text.partition("<!-- other names -->")[2].partition("<!-- end -->")[0]
    others = [row[0].strip("`") for row in parse_table_rows(table)]
    counts = Counter([*entries, *aliases, *others])
    assert [name for name in api.__all__ if counts[name] != 1] == []
    assert [name for name in entries if counts[name] != 1] == []


def test_the_application_guide_shows_the_files_of_its_example(render: Callable[[str], str]) -> None:
    text, example = read_page("install/with-your-application.md"), REPO / "example/application"
    assert text == render(text), "run: make docs"
    (lines,) = re.findall(r"```dockerfile\n(.*?)```", text, re.DOTALL)
    assert lines in (example / "Dockerfile").read_text(encoding="utf-8")
    (service,) = re.findall(r"```yml\n(.*?)```", text, re.DOTALL)  # A `yaml` block would be checked as our own.
    compose = (example / "compose.yaml").read_text(encoding="utf-8").splitlines()
    assert [line for line in service.splitlines() if line not in compose] == []


def test_the_gossip_availability_table_is_current(render: Callable[[str], str]) -> None:
    text = (REPO / "plugins/cronstable-gossip/DESIGN.md").read_text(encoding="utf-8")
    assert "<!-- how often a majority is up -->" in text
    assert text == render(text), "run: make docs"


@pytest.mark.parametrize("name", ["commands", "configuration", "http-api", "metrics", "reasons"])
def test_a_generated_reference_is_current(name: str, render: Callable[[str], str]) -> None:
    text = read_page(f"reference/{name}.md")
    assert "<!-- end -->" in text
    assert text == render(text), "run: make docs"


def test_every_reason_is_explained_once() -> None:
    section = read_page("reference/reasons.md").partition("## Reason codes")[2]
    explained = [row[0].strip("`") for row in parse_table_rows(section) if row[0].startswith("`")]
    assert sorted(explained) == sorted(reason.value for reason in Reason)


def test_each_reason_is_listed_with_its_kind() -> None:
    rule, _, section = read_page("reference/reasons.md").partition("## Reason codes")
    listed = {row[0].strip("`"): row[2] for row in parse_table_rows(section) if row[0].startswith("`")}
    assert listed == {code: kind.name.lower().replace("_", " ") for code, kind in REASON_KINDS.items()}
    alerting = {row[0].strip("`") for row in parse_table_rows(section) if row[0].startswith("`") and row[1] != "no"}
    assert alerting == {code for code, kind in listed.items() if kind in ("missed", "interrupted")}
    assert set(listed.values()) <= {row[0] for row in parse_table_rows(rule)}


def test_every_hook_is_documented_with_its_exact_signature() -> None:
    text = read_plugin_reference()
    hooks = {name: value for name, value in vars(hookspecs).items() if name.startswith("cronstable_")}
    assert len(hooks) == 13
    for name, hook in hooks.items():
        signature = inspect.signature(hook, annotation_format=Format.STRING).format(quote_annotation_strings=False)
        assert f"`{name}{signature}`" in text


def test_every_endpoint_is_documented_and_no_other() -> None:
    clock = VirtualClock()
    host = FakeHost(clock)
    app = Api(host, WebSettings(listen=()), AccessControl((), frozenset(), host), TlsContexts()).create_application()
    served = set()
    for route in app.router.routes():
        if route.method in ("GET", "POST") and route.resource is not None:
            served.add(f"{route.method} {re.sub(r':[^}]*', '', route.resource.canonical)}")
    # The dashboard's static files are not part of the API.
    served = {path for path in served if not path.startswith("GET /ui/")}
    documented = {
        f"{method} {path.strip('`')}"
        for row in parse_table_rows(read_page("reference/http-api.md"))
        for method, _, path in [row[0].partition(" ")]
        if method in ("GET", "POST")
    }
    assert documented == served


def test_every_run_variable_is_documented() -> None:
    text = read_page("reference/jobs.md")
    variables = build_occurrence_env(RunKey("id", "job", 0), "node", "default", False, fence=1)
    variables |= compute_date(Schedule.parse("@daily", job_name="job", zone=UTC), 0).variables
    documented = {row[0].strip("`") for row in parse_table_rows(text) if row[0].startswith("`CRONSTABLE_")}
    assert documented == set(variables)


# -- configurations ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", EXAMPLES)
def test_the_sample_configurations_load_without_findings(name: str, plugins: Plugins) -> None:
    result = load_config(REPO / "example" / name, plugins, {})
    assert not result.findings, format_findings(result.findings)
    assert result.config is not None
    assert len(result.config.jobs) == 3


def test_the_nodes_of_the_sample_cluster_have_one_job_set_and_three_names(plugins: Plugins) -> None:
    configs = [load_config(REPO / "example" / name, plugins, {}).config for name in EXAMPLES[1:]]
    assert len({config.job_set_id for config in configs if config is not None}) == 1
    names = {config.cluster.node_name for config in configs if config is not None and config.cluster is not None}
    assert names == {"node-a", "node-b", "node-c"}


def find_yaml_blocks() -> list[tuple[str, str]]:
    found = []
    # A recipe needs the other files of its folder. tests/packaging/test_recipes.py validates it there, and runs it.
    for path in (path for path in PAGES if path.parent != DOCS / "recipes"):
        blocks = re.findall(r"```yaml\n(.*?)```", path.read_text(encoding="utf-8"), re.DOTALL)
        found += [(f"{path.relative_to(REPO)} {i}", block) for i, block in enumerate(blocks)]
    return found


@pytest.mark.parametrize("block", [pytest.param(text, id=name) for name, text in find_yaml_blocks()])
def test_the_yaml_of_the_pages_is_valid(
    block: str, plugins: Plugins, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("POD_NAME", "cronstable-0")
    monkeypatch.setenv("DATABASE_URL", "postgresql://shop@db/shop")
    for name in re.findall(r"/run/secrets/([a-z-]+)", block):
        (tmp_path / name).write_text(f"sesame-{name}\n", encoding="utf-8")
    config = tmp_path / "cronstable.yaml"
    config.write_text(block.replace("/run/secrets/", f"{tmp_path}/"), encoding="utf-8")
    result = load_config(config, plugins, os.environ)
    assert result.config is not None, format_findings(result.findings, "text")


# -- index ------------------------------------------------------------------------------------------------------------


def test_the_index_lists_every_page() -> None:
    index = read_page("README.md")
    assert [path for path in DOCS.rglob("*.md") if f"]({path.relative_to(DOCS)})" not in index] == [DOCS / "README.md"]


# -- README -----------------------------------------------------------------------------------------------------------


def test_the_readme_quotes_the_example_backend() -> None:
    """The contract kit tests that example. The README may leave out whole definitions, and docstrings."""
    example = REPO / "example/plugin-lease"
    blocks = dict(re.findall(r"```(toml|python)\n(.*?)```", README.read_text(encoding="utf-8"), re.DOTALL))
    assert blocks["toml"] in (example / "pyproject.toml").read_text(encoding="utf-8")

    def list_functions(source: str) -> set[str]:
        tree = ast.parse(re.sub(r'""".*?"""', "", source, flags=re.DOTALL))
        return {
            ast.unparse(node) for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        }

    source = "".join(path.read_text(encoding="utf-8") for path in example.glob("src/*/*.py"))
    quoted = list_functions(blocks["python"])
    assert quoted
    assert quoted - list_functions(source) == set()


def test_the_reference_lists_each_code_of_an_error() -> None:
    section = read_page("reference/http-api.md").partition("### The codes of errors")[2].partition("\n## ")[0]
    listed = [code for row in parse_table_rows(section) for code in re.findall(r"`([\w-]+)`", row[0])]
    assert sorted(listed) == sorted(Code)

"""Generates the marked blocks of the documentation: key and metric tables, availability figures and example code.

Run it with ``make docs``. Tests check that the pages are up to date.
"""

import ast
import inspect
import json
import os
import pkgutil
import re
import textwrap
from annotationlib import Format
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby
from math import comb, log10
from pathlib import Path
from typing import Any, NamedTuple

import click

from cronstable import api
from cronstable.api import JobOptions, build_tls_schema, quorum_size
from cronstable.config import compose_schema
from cronstable.cron.lengths import LENGTH_PATTERN
from cronstable.model.decision import REASON_KINDS, REASON_TEXTS, ReasonKind
from cronstable.model.job import MASK_KEY, SECRET_SOURCES
from cronstable.plugin import hookspecs
from cronstable.plugin.manager import load_plugins
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost
from cronstable_daemon.builtin.web.documents.metric_families import JOB_FAMILIES, NODE_FAMILIES
from cronstable_daemon.builtin.web.documents.openapi import build_document
from cronstable_daemon.builtin.web.server.app import Api
from cronstable_daemon.builtin.web.server.auth import AccessControl
from cronstable_daemon.builtin.web.server.tls_contexts import TlsContexts
from cronstable_daemon.builtin.web.settings import WebSettings
from cronstable_daemon.cli.plugin_commands import list_plugin_commands
from cronstable_daemon.cli.registry import COMMANDS, Task

DOCS = Path(__file__).parent
KEYS = re.compile(r"(<!-- keys: ([^>]*?) -->\n).*?(<!-- end -->)", re.DOTALL)
JOB_KEYS = re.compile(r"(<!-- job keys: ([^>]*?) -->\n).*?(<!-- end -->)", re.DOTALL)
"""Shows one group of a job's keys, in the order of their names. Each key must be in exactly one group."""
JOB_KEY_INDEX = re.compile(r"(<!-- index of the job keys -->\n).*?(<!-- end -->)", re.DOTALL)
JOB_PREFIX = "jobs[]."
METRICS = re.compile(r"(<!-- metrics of the (node|jobs) -->\n).*?(<!-- end -->)", re.DOTALL)
COMMAND_LIST = re.compile(r"(<!-- commands -->\n).*?(<!-- end -->)", re.DOTALL)
NODE_OPTIONS = {"--url", "--socket", "--config", "--token-file"}
"""The options of every command that talks to a node. The page describes them once."""
COMMON_HELP = re.compile(
    "|".join(
        text.replace(" ", r"\s+")
        for text in (
            r"(Each PATTERN selects jobs by name and may contain|JOB is a name, or a pattern with) \* and \?\.\s*",
            r"T is a time such as \S+ a date, or 02:30 for today\. The last two are in the job's time zone\.\s*",
            r"T is a date, a time of day, or both\. Without an offset, it is in the time zone that most [^.]*\.",
            r"^Exit code: 0 on success,( 1 if the request fails( or \w+ job is unknown)?,)? 2 for wrong usage\.$",
            r", 2 for wrong usage(, 130 after Ctrl-C)?",
        )
    )
)
"""What the help of many commands says about arguments and exit codes. The page says it once, at its top."""
MIN_SHARING_COMMANDS = 3
"""An option that has the same meaning in so many commands is described once, above them."""
ROUTES = re.compile(r"(<!-- routes -->\n).*?(<!-- end -->)", re.DOTALL)
REASONS = re.compile(r"(<!-- reasons -->\n).*?(<!-- end -->)", re.DOTALL)
MAJORITY = re.compile(r"(<!-- how often a majority is up -->\n).*?(<!-- end -->)", re.DOTALL)
UPTIMES = (0.9, 0.99, 0.999)
"""Fractions of the time that a single node is up."""
HOURS_PER_YEAR = 8760
FILE = re.compile(r"(<!-- file: (\S+) ([\w ]*)-->\n```\w+\n).*?```\n", re.DOTALL)
"""Shows a file. Names after the path select some of its top-level classes and functions."""
HOOK = re.compile(r"(<!-- hook: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)
OTHER_NAMES = re.compile(r"(<!-- other names -->\n).*?(<!-- end -->)", re.DOTALL)
NAMES = re.compile(r"(<!-- names: (\S+) ([^>]*?) -->\n).*?(<!-- end -->)", re.DOTALL)
ALIASES = re.compile(r"(<!-- aliases: ([^>]*?) -->\n).*?(<!-- end -->)", re.DOTALL)
REPORT = re.compile(r"^(jobs\[\]\.(on[A-Za-z]+|alert)|notify)\.report")
EVERY_REPORTER = re.compile(rf"^report\.\w+\.{MASK_KEY}$")
CERTIFICATE_KEYS: Any = build_tls_schema("")["properties"]
API_FIELD = "api: tuple[int, int] = API_VERSION"
"""The last field of every descriptor. The entry page describes it once."""
CREATED_BY_THE_HOST = {
    "Action",
    "Alert",
    "AlertGroup",
    "ElectionContext",
    "HeldTerm",
    "HostSnapshot",
    "JobHealth",
    "JobHistory",
    "JobOptions",
    "LiveRun",
    "OutputPage",
    "Repair",
    "RunLog",
    "Series",
}
"""A plugin only reads these values, so their entries show no defaults."""
EMPTY_VALUES = {"dict()": "{}", "list()": "[]", "MappingProxyType({})": "{}"}
MIN_SHARING_ROUTES = 2
"""A parameter that has the same meaning in so many routes is described once, above them."""


class Row(NamedTuple):
    """The table row for one configuration key."""

    key: str
    kind: str
    default: str
    about: str

    def __str__(self) -> str:
        about = self.about.replace("|", r"\|")
        return f"| `{self.key}` | {self.kind} | {self.default} | {about} |"

    @property
    def first_name(self) -> str:
        """The first name in the key's path, such as ``web`` in ``web.authTokens[].scopes``."""
        return re.split(r"[.\[`]", self.key)[0]


def list_keys(schema: Mapping[str, Any]) -> Iterator[Row]:
    """Yield a row per key. Report keys appear once. The keys below defaults and ``mailto`` only repeat others."""
    seen: set[str] = set()
    for key, part in _walk("", schema):
        key = EVERY_REPORTER.sub(f"report.NAME.{MASK_KEY}", REPORT.sub("report", key))
        if key not in seen and not key.startswith(("defaults", "sharedDefaults.", "report.mailto.")) and key != "jobs":
            seen.add(key)
            yield Row(
                key, _format_type(part), _format_default(key, part), " ".join(str(part.get("description", "")).split())
            )


def merge_store_keys(rows: Sequence[Row]) -> Iterator[Row]:
    """Yield the rows without those keys of a state store that equal its election backend's. Its own row names them."""
    known = set(rows)
    repeats = [
        row
        for row in rows
        if re.match(r"state\.\w+\.", row.key) and row._replace(key=row.key.replace("state.", "cluster.", 1)) in known
    ]
    for row in rows:
        if row in repeats:
            continue
        names = [f"`{one.key.rpartition('.')[2]}`" for one in repeats if one.key.rpartition(".")[0] == row.key]
        if names:
            backend = row.key.replace("state.", "cluster.", 1)
            yield row._replace(about=f"{row.about} It has these keys of [`{backend}`](#cluster): {', '.join(names)}.")
        else:
            yield row


def merge_equal_keys(rows: Sequence[Row]) -> Iterator[Row]:
    """Yield one row for neighbours that differ only in their names, and none for a map that only groups other rows."""
    parents = {row.key.rpartition(".")[0] for row in rows}
    shown = [row for row in rows if row.about or row.key not in parents]
    for _, group in groupby(shown, lambda row: row._replace(key=row.key.rpartition(".")[0])):
        first, *others = group
        yield first._replace(key="`, `".join([first.key, *(row.key.rpartition(".")[2] for row in others)]))


def _walk(key: str, part: Mapping[str, Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    if str(part.get("description", "")).startswith("As `"):
        return  # The key that it names has the rows.
    for name, child in _list_own_keys(part).items():
        path = f"{key}.{name}" if key else name
        yield path, child
        # The inside of a free-form value, such as a pod template, is not ours to list.
        if "type" in child:
            yield from _walk(path, child)
    items = part.get("items", {})
    # A key that takes one mapping or a list of them, such as a schedule, is listed once.
    if "properties" in items and items["properties"] != part.get("properties"):
        yield from _walk(f"{key}[]", items)
    entries = part.get("additionalProperties")
    if isinstance(entries, Mapping):
        yield from _walk(f"{key}.NAME", entries)


def _list_own_keys(part: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the keys of a map without those of a secret or of certificates, which the page describes once."""
    keys = part.get("properties", {})
    common = SECRET_SOURCES if keys.keys() >= SECRET_SOURCES else CERTIFICATE_KEYS if _is_certificates(part) else ()
    return {name: child for name, child in keys.items() if name not in common}


def _is_secret(part: Mapping[str, Any]) -> bool:
    return set(part.get("properties", ())) == SECRET_SOURCES


def _is_certificates(part: Mapping[str, Any]) -> bool:
    return all(part.get("properties", {}).get(name) == child for name, child in CERTIFICATE_KEYS.items())


def _format_type(part: Mapping[str, Any]) -> str:
    if "enum" in part:
        return " ".join(f"`{value}`" for value in part["enum"])
    kinds = part.get("type", "any")
    words = {"object": "map", "array": "list", "string": "text", "boolean": "true, false"}
    if _is_secret(part):
        words["object"] = "secret"
    if _is_certificates(part):
        words["object"] = "certificates"
    if LENGTH_PATTERN in part.get("pattern", ""):
        return "length or null" if "null" in kinds else "length"
    return " or ".join(words.get(kind, kind) for kind in ([kinds] if isinstance(kinds, str) else kinds))


def _format_default(key: str, part: Mapping[str, Any]) -> str:
    if "default" in part:
        return f"`{_format_value(part['default'])}`"
    if key == "jobs[].captureStdout":
        return ""  # Without the key, stdout is treated in a third way.
    name = re.sub(r"(?<=[a-z])([A-Z])", r"_\1", key.removeprefix("jobs[].")).lower()
    value = getattr(JobOptions(), name, None) if key.startswith("jobs[].") else None
    return f"`{_format_value(value)}`" if isinstance(value, str | int | float) and value != "" else ""


def _format_value(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value)


def render_page(page: str, schema: Mapping[str, Any]) -> str:
    """Return the page with its marked blocks regenerated."""
    if KEYS.search(page):
        page = _render_keys(page, schema)
    page = MAJORITY.sub(_render_majority, METRICS.sub(_render_metrics, page))
    page = COMMAND_LIST.sub(_render_commands, ROUTES.sub(_render_routes, REASONS.sub(_render_reasons, page)))
    page = ALIASES.sub(_render_aliases, NAMES.sub(_render_names, page))
    page = OTHER_NAMES.sub(_render_other_names, HOOK.sub(_render_hook, page))
    return FILE.sub(_render_code, page)


def _render_keys(page: str, schema: Mapping[str, Any]) -> str:
    """Return the page of the configuration with its tables of keys regenerated."""
    rows = list(merge_store_keys(list(list_keys(schema))))
    section_rows = [row for row in rows if not row.key.startswith(JOB_PREFIX)]
    job_rows = [row._replace(key=row.key.removeprefix(JOB_PREFIX)) for row in rows if row.key.startswith(JOB_PREFIX)]
    page = _fill_key_tables(page, KEYS, section_rows)
    page = _fill_key_tables(page, JOB_KEYS, job_rows)
    return JOB_KEY_INDEX.sub(_render_job_key_index, page)


def _fill_key_tables(page: str, marker: re.Pattern[str], rows: Sequence[Row]) -> str:
    """Put each row into the table whose marker names its key. Raise ValueError unless exactly one marker does."""
    listed = Counter(name for match in marker.finditer(page) for name in match[2].split())
    known = Counter({row.first_name for row in rows})
    if missing := known - listed:
        raise ValueError(f"add these keys to a table's marker in reference/configuration.md: {', '.join(missing)}")
    if extra := listed - known:
        raise ValueError(f"reference/configuration.md lists unknown or repeated keys: {', '.join(extra)}")

    def render_table(match: re.Match[str]) -> str:
        chosen = [row for name in match[2].split() for row in rows if row.first_name == name]
        lines = "".join(f"{row}\n" for row in merge_equal_keys(chosen))
        return f"{match[1]}| Key | Type | Default | Meaning |\n|---|---|---|---|\n{lines}{match[3]}"

    return marker.sub(render_table, page)


def _render_job_key_index(match: re.Match[str]) -> str:
    lines = ["| Group | Keys |\n|---|---|\n"]
    for group in JOB_KEYS.finditer(match.string):
        heading = re.findall(r"(?m)^#+ (.+)", match.string[: group.start()])[-1]
        anchor = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
        keys = ", ".join(f"`{name}`" for name in group[2].split())
        lines.append(f"| [{heading}](#{anchor}) | {keys} |\n")
    return match[1] + "".join(lines) + match[2]


def _render_names(match: re.Match[str]) -> str:
    return match[1] + "".join(_describe_name(f"{match[2]}.{name}") for name in match[3].split()) + match[4]


def _render_hook(match: re.Match[str]) -> str:
    hook = getattr(hookspecs, match[2])
    text, _, example = inspect.cleandoc(hook.__doc__).replace("``", "`").partition("A whole plugin::\n\n")
    signature = inspect.signature(hook, annotation_format=Format.STRING).format(quote_annotation_strings=False)
    return f"{match[1]}`{match[2]}{signature}`\n\n{text}```python\n{textwrap.dedent(example)}\n```\n{match[3]}"


def _render_other_names(match: re.Match[str]) -> str:
    """List each public name that has no entry on any page, with the first line of its docstring."""
    described = set(list_described_names())
    lines = "".join(f"| `{name}` | {_summarize_name(name)} |\n" for name in api.__all__ if name not in described)
    return f"{match[1]}| Name | Meaning |\n|---|---|\n{lines}{match[2]}"


def list_described_names() -> Iterator[str]:
    """Yield the name of each entry and each alias on the pages of the plugin API."""
    for page in DOCS.glob("reference/plugin-*.md"):
        text = page.read_text(encoding="utf-8")
        for match in NAMES.finditer(text):
            yield from match[3].split()
        for match in ALIASES.finditer(text):
            yield from match[2].split()


def _summarize_name(name: str) -> str:
    node = _find_definition(name)
    if isinstance(node, ast.ClassDef | ast.FunctionDef):
        return (ast.get_docstring(node) or "").partition("\n")[0].replace("``", "`")
    return f"`{_format_assigned(node)}`".replace("|", r"\|")


def _render_aliases(match: re.Match[str]) -> str:
    lines = "".join(f"{name} = {_format_assigned(_find_definition(name))}\n" for name in match[2].split())
    return f"{match[1]}```text\n{lines}```\n{match[3]}"


def _format_assigned(node: ast.stmt) -> str:
    assert isinstance(node, ast.Assign | ast.AnnAssign | ast.TypeAlias)
    assert node.value is not None
    return ast.unparse(node.value)


def _find_definition(name: str) -> ast.ClassDef | ast.FunctionDef | ast.Assign | ast.AnnAssign | ast.TypeAlias:
    """Return the statement that defines a name of ``cronstable.api``."""
    (module,) = re.findall(rf"from (\S+) import [(\s]*{name} as", inspect.getsource(api))
    for node in ast.parse(inspect.getsource(pkgutil.resolve_name(module))).body:
        match node:
            case (
                ast.ClassDef(name=found)
                | ast.FunctionDef(name=found)
                | ast.Assign(targets=[ast.Name(found)])
                | ast.AnnAssign(target=ast.Name(found))
                | ast.TypeAlias(name=ast.Name(found))
            ) if found == name:
                return node
    raise LookupError(f"{module} does not define {name}")


def _describe_name(path: str) -> str:
    """Return the reference entry of a class or function: its docstring, fields and documented methods."""
    module, _, name = path.rpartition(".")
    node = ast.parse(inspect.getsource(pkgutil.resolve_name(f"{module}:{name}"))).body[0]
    assert isinstance(node, ast.ClassDef | ast.FunctionDef)
    # The entry page names `cronstable.api` once for all its names.
    head = [] if module == "cronstable.api" else [f"from {module} import {name}"]
    methods = []
    if isinstance(node, ast.FunctionDef):
        head.append(_format_signature(node))
    for member in node.body[1:] if isinstance(node, ast.ClassDef) else ():
        if isinstance(member, ast.Expr):
            head[-1] += f"  # {ast.literal_eval(member.value)}"
        elif not isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef):
            head.append(_format_field(member, with_default=name not in CREATED_BY_THE_HOST))
        elif member.name == "__init__":
            head.append(_format_signature(member).replace("__init__", name))
        elif not member.name.startswith("_") and (text := ast.get_docstring(member)):
            methods.append(f"**`{_format_signature(member)}`**\n\n{text}")
    code = "\n".join(f"    {line}" for line in head if line != API_FIELD)
    paragraphs = [f"### {name}", code, ast.get_docstring(node), *methods]
    return "".join(f"{paragraph}\n\n" for paragraph in paragraphs if paragraph).replace("``", "`")


def _format_field(field: ast.stmt, *, with_default: bool) -> str:
    """Return the line of a field. Of a call of ``dataclasses.field``, only the default concerns a plugin."""
    if not isinstance(field, ast.AnnAssign):
        return ast.unparse(field)
    declaration = f"{ast.unparse(field.target)}: {ast.unparse(field.annotation)}"
    default = field.value
    if isinstance(default, ast.Call) and ast.unparse(default.func) == "field":
        options = {keyword.arg: keyword.value for keyword in default.keywords}
        default = options.get("default")
        if factory := options.get("default_factory"):
            default = factory.body if isinstance(factory, ast.Lambda) else ast.Call(factory)
    if default is None or not with_default:
        return declaration
    text = ast.unparse(default)
    return f"{declaration} = {EMPTY_VALUES.get(text, text)}"


def _format_signature(function: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
    returns = ast.unparse(function.returns) if function.returns else "None"
    if "property" in map(ast.unparse, function.decorator_list):
        return f"{function.name}: {returns}"
    arguments = re.sub(r"^(self|cls)(, )?", "", ast.unparse(function.args))
    call = f"{'async ' * isinstance(function, ast.AsyncFunctionDef)}{function.name}({arguments})"
    return call if returns == "None" else f"{call} -> {returns}"


def _render_code(match: re.Match[str]) -> str:
    code = (DOCS.parent / match[2]).read_text(encoding="utf-8")
    if names := match[3].split():
        code = "\n\n".join(_extract_definition(code, name) for name in names)
    return f"{match[1]}{code}```\n"


def _extract_definition(code: str, name: str) -> str:
    """Return the lines of a top-level class or function, with its decorators."""
    for node in ast.parse(code).body:
        if isinstance(node, ast.ClassDef | ast.FunctionDef) and node.name == name:
            first = min(one.lineno for one in [node, *node.decorator_list])
            return "".join(code.splitlines(keepends=True)[first - 1 : node.end_lineno])
    raise LookupError(f"the file does not define {name}")


def _render_metrics(match: re.Match[str]) -> str:
    families = JOB_FAMILIES if match[2] == "jobs" else NODE_FAMILIES
    lines = "".join(f"| `{f.query_name}` | {f.kind} | {', '.join(f.labels)} | {f.description} |\n" for f in families)
    return f"{match[1]}| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n{lines}{match[3]}"


def _render_commands(match: re.Match[str]) -> str:
    groups = {task.value: {name: one.target for name, one in COMMANDS.items() if one.task is task} for task in Task}
    groups["from plugins"] = {name: one.target for name, one in sorted(list_plugin_commands().items())}
    sections = {
        heading: [
            entry
            for name, target in targets.items()
            for entry in _list_commands(f"cronstable {name}", pkgutil.resolve_name(target))
        ]
        for heading, targets in groups.items()
    }
    counts = Counter(option for entries in sections.values() for *_, options in entries for option in options)
    meanings = {flags: text for (flags, text), count in reversed(counts.most_common()) if count >= MIN_SHARING_COMMANDS}
    common = sorted(meanings.items(), key=lambda option: option[0].partition("--")[2])
    parts = [_format_options(common)]
    for heading, entries in sections.items():
        parts.append(f"## {heading.capitalize()}")
        for name, command, options in entries:
            parts += _describe_command(name, command)
            if own := [option for option in options if option not in common]:
                parts.append(_format_options(own))
            if names := [re.findall(r"--[\w-]+", flags)[0] for flags, text in options if (flags, text) in common]:
                parts.append("Common options: " + ", ".join(f"`{flag}`" for flag in names))
    return match[1] + "".join(f"{part}\n\n" for part in parts) + match[2]


def _list_commands(
    name: str, command: click.Command, inherited: Collection[tuple[str, str]] = ()
) -> Iterator[tuple[str, click.Command, list[tuple[str, str]]]]:
    """Yield a command and its subcommands, each with the flags and the help of the options that its group lacks."""
    context = click.Context(command)
    options = [option for option in command.params if isinstance(option, click.Option)]
    if {flag for option in options for flag in option.opts} >= NODE_OPTIONS:
        options = [option for option in options if NODE_OPTIONS.isdisjoint(option.opts)]
    records = [record for option in options if (record := option.get_help_record(context))]
    yield name, command, [record for record in records if record not in inherited]
    if isinstance(command, click.Group):
        for child in command.list_commands(context):
            if found := command.get_command(context, child):
                yield from _list_commands(f"{name} {child}", found, records)


def _describe_command(name: str, command: click.Command) -> Iterator[str]:
    """Yield the paragraphs of a command's help. A group's examples are left out, because its subcommands have them."""
    yield f"### {name}"
    yield f"`{' '.join([name, *command.collect_usage_pieces(click.Context(command))])}`"
    for paragraph in inspect.cleandoc(command.help or "").replace("\f\n", "").split("\n\n"):
        # Click does not wrap a paragraph that begins with a backspace.
        if not paragraph.startswith("\b\n"):
            if text := COMMON_HELP.sub("", paragraph).strip():
                yield _escape(text)
        elif not isinstance(command, click.Group):
            lines = textwrap.dedent(paragraph.removeprefix("\b\n").removeprefix("Examples:\n"))
            yield f"```text\n{lines}\n```"


def _format_options(options: Sequence[tuple[str, str]]) -> str:
    rows = [(f"`{flags}`", _escape(" ".join(text.split()))) for flags, text in options]
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in rows]
    return "\n".join(["| Option | Meaning |", "|---|---|", *lines])


def _escape(text: str) -> str:
    """Keep Markdown from reading plain text as emphasis or HTML. Code spans stay as they are."""
    return re.sub(r"(`[^`]*`)|([*<])", lambda found: found[1] or f"\\{found[2]}", text)


def _render_routes(match: re.Match[str]) -> str:
    clock = VirtualClock()
    host = FakeHost(clock)
    web = Api(host, WebSettings(listen=()), AccessControl((), frozenset(), host), TlsContexts())
    document: Any = build_document([web.pages[0], *web.routes], "", tokens=True)
    schemas = document["components"]["schemas"]
    shared = _find_shared_parameters(document["paths"])
    lines = ["| Parameter | Meaning, unless the route gives another |\n|---|---|\n"]
    lines += [f"| `{name}` | {description} |\n" for name, description in shared]
    lines.append("\n| Route | Purpose | Parameters |\n|---|---|---|\n")
    for path, operations in sorted(document["paths"].items()):
        for method, operation in operations.items():
            inputs = "<br>".join(_list_inputs(operation, schemas, shared))
            purpose = operation["summary"] + (" (no token)" if "security" in operation else "")
            lines.append(f"| {method.upper()} `{path}` | {purpose} | {inputs} |\n")
    return match[1] + "".join(lines) + match[2]


def _find_shared_parameters(paths: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the name and the most common description of each query parameter that several routes share."""
    counts = Counter(
        (one["name"], one["description"])
        for operations in paths.values()
        for operation in operations.values()
        for one in operation.get("parameters", ())
        if one["in"] == "query"
    )
    shared: dict[str, str] = {}
    for (name, description), count in counts.most_common():
        if count >= MIN_SHARING_ROUTES:
            shared.setdefault(name, description)
    return sorted(shared.items())


def _list_inputs(
    operation: Mapping[str, Any], schemas: Mapping[str, Any], shared: Collection[tuple[str, str]]
) -> Iterator[str]:
    for one in operation.get("parameters", ()):
        if (one["name"], one.get("description")) in shared:
            yield f"`{one['name']}`"
        elif one["in"] != "path":
            values = "".join(f", `{value}`" for value in one["schema"].get("enum", ()))
            kind = f" ({values[2:]})" if values else " (header)" if one["in"] == "header" else ""
            yield f"`{one['name']}`{kind}: {one['description']}"
    if body := operation.get("requestBody"):
        name = body["content"]["application/json"]["schema"]["$ref"].rpartition("/")[2]
        yield "Body: " + ", ".join(f"`{key}`" for key in schemas[name]["properties"])


def _render_reasons(match: re.Match[str]) -> str:
    alerts = {ReasonKind.MISSED: "yes", ReasonKind.INTERRUPTED: "yes"}
    lines = "".join(
        f"| `{code}` | {alerts.get(kind, 'no')} | {kind.name.lower().replace('_', ' ')} | {REASON_TEXTS[code]} |\n"
        for kind in reversed(ReasonKind)
        for code in sorted(REASON_KINDS)
        if REASON_KINDS[code] is kind
    )
    return f"{match[1]}| Reason | Alerts | Kind | Meaning |\n|---|---|---|---|\n{lines}{match[2]}"


def _render_majority(match: re.Match[str]) -> str:
    heads = "".join(f" Nines at {up:.1%} | Skipped per year |" for up in UPTIMES)
    lines = "".join(f"{_format_majority_row(nodes)}\n" for nodes in range(1, 8))
    return f"{match[1]}| Nodes | Majority | May fail |{heads}\n|{'---|' * (3 + 2 * len(UPTIMES))}\n{lines}{match[2]}"


def _format_majority_row(nodes: int) -> str:
    """Return the table row for a cluster size: availability of a majority, and skips of an hourly job per year."""
    quorum = quorum_size(nodes)
    cells = [f"| {nodes} | {quorum} | {nodes - quorum} |"]
    for up in UPTIMES:
        down = sum(comb(nodes, k) * up**k * (1 - up) ** (nodes - k) for k in range(quorum))
        skipped = HOURS_PER_YEAR * down
        cells.append(
            f" {-log10(down):.2f} | {skipped:.0f} |" if skipped >= 100 else f" {-log10(down):.2f} | {skipped:.3g} |"
        )
    return "".join(cells)


if __name__ == "__main__":
    composed = compose_schema(load_plugins(os.environ))
    for page in sorted([*DOCS.rglob("*.md"), *DOCS.parent.glob("plugins/*/DESIGN.md")]):
        old = page.read_text(encoding="utf-8")
        new = render_page(old, composed)
        if new != old:
            page.write_text(new, encoding="utf-8")

"""Expands ``${VAR}``, ``${VAR:-default}`` and ``$$``, and resolves relative file paths.

This happens after schema validation and before defaults are merged, so each value is expanded once and each error has
one position. ``command``, ``shell`` and ``logging`` are not expanded. ``typed_variables.py`` has already expanded the
values that are no free text.
"""

import os.path
import re
from collections.abc import Container, Mapping
from typing import Final

from msgspec import Struct, field

from cronstable.config.document import Map, Seq
from cronstable.config.problems import MachineProblem
from cronstable.config.validation.conversion import PATH_KEYS, Rule
from cronstable.config.validation.shell_forms import check_shell_forms
from cronstable.model.expanded_text import ExpandedText
from cronstable.model.finding import KeyPath, Problem, ProblemKind
from cronstable.model.job import Json
from cronstable.system.share_reads import check_in_time

_REFERENCE: Final = re.compile(r"\$(?:\$|\{([A-Za-z_][A-Za-z0-9_]*)(:-([^}]*))?\})")
_SHELL_KEYS: Final = frozenset({"command", "shell"})
_UNDECLARED: Final = Rule({}, {}, False)


def resolve_path(directory: str, path: str) -> str:
    """Resolve a path against a file's directory, unless it exists only in the working directory."""
    candidate = os.path.join(directory, path)
    if os.path.isabs(path) or (not check_in_time(os.path.exists, candidate) and check_in_time(os.path.exists, path)):
        return path
    return candidate


class Interpolator(Struct):
    """Expands the values of one file in place. ``directory`` is the file's directory.

    ``verbatim`` maps each runner's job key to the keys below it that are not expanded. ``rule`` is the file's schema.
    ``problems`` collects the unset variables, and ``remarks`` the text that only a shell would expand. ``references``
    has the path and the name of each variable that a value uses. ``expanded`` has the paths that must not be expanded
    again. A variable in ``withheld`` is a problem even if it has a default.
    """

    environ: Mapping[str, str]
    directory: str
    verbatim: Mapping[str, frozenset[str]] = field(default_factory=dict)
    rule: Rule | None = None
    withheld: Container[str] = frozenset()
    expanded: set[KeyPath] = field(default_factory=set)
    problems: list[Problem] = field(default_factory=list)
    remarks: list[Problem] = field(default_factory=list)
    references: list[tuple[KeyPath, str]] = field(default_factory=list)

    def expand(self, text: str, path: KeyPath, name: str = "") -> str:
        """Expand the variables in ``text``. An unset variable is left unexpanded and added to ``problems``.

        ``name`` is the key or the variable that has this value.
        """
        if path in self.expanded:
            return text
        if "$" not in text and "`" not in text:
            return text
        if not self.find_rule(path).template:
            self.remarks += check_shell_forms(_REFERENCE.sub("\0", text), path, self.environ, name)
        return self.substitute(text, path)[0]

    def _expand_template(self, text: str, path: KeyPath) -> ExpandedText:
        expanded, variables = self.substitute(text, path)
        template = ExpandedText(expanded)
        template.variables = tuple(variables)
        return template

    def substitute(self, text: str, path: KeyPath) -> tuple[str, list[tuple[str, int, int]]]:
        """Return the expanded text, and the name, start and end of each value from the environment."""
        expanded = ""
        variables = []
        position = 0
        for match in _REFERENCE.finditer(text):
            expanded, position = expanded + text[position : match.start()], match.end()
            name, has_default, default = match.groups()
            if name is None:
                expanded += "$"
                continue
            self.references.append((path, name))
            if has_default and not self.environ.get(name):
                expanded += default
                if name in self.withheld:
                    self._report_unset(name, path)
            elif name in self.environ:
                variables.append((name, len(expanded), len(expanded) + len(self.environ[name])))
                expanded += self.environ[name]
            else:
                self._report_unset(name, path)
                expanded += match[0]
        return expanded + text[position:], variables

    def _report_unset(self, name: str, path: KeyPath) -> None:
        hint = f"set it, or write ${{{name}:-default}}"
        subject = f"the variable {name}"
        message = f"{subject} is not set"
        kind = ProblemKind.UNSET_VARIABLE
        self.problems.append(MachineProblem(path, message, hint=hint, kind=kind, variable=name, subject=subject))

    def is_verbatim(self, path: KeyPath) -> bool:
        """Return True for a value in ``logging``, or below a key that its runner keeps unexpanded."""
        match path:
            case ("jobs", _, str(runner), *keys) if runner in self.verbatim:
                return any(key in self.verbatim[runner] for key in keys)
        return path[0] == "logging"

    def expand_job(self, job: Map, path: KeyPath) -> None:
        """Expand the values of a job or of ``defaults``."""
        self._expand_mapping(job, path, has_command=True)

    def expand_section(self, key: str, root: Map) -> None:
        """Expand the values under a top-level key that holds no job keys."""
        value = root[key]
        if isinstance(value, str):
            root[key] = self.expand(value, (key,))
        elif not self.is_verbatim((key,)):
            self._expand_node(key, value, (key,))

    def find_rule(self, path: KeyPath) -> Rule:
        """Return what the schema says about the value at ``path``."""
        rule = self.rule
        for part in path:
            rule = rule.get_child(part) if rule else None
        return rule or _UNDECLARED

    def _expand_node(self, key: str, value: Json, path: KeyPath) -> None:
        if isinstance(value, Map):
            # A mapping named `shell` is the shell reporter. Its `command` and `shell` are not expanded either.
            self._expand_mapping(value, path, has_command=key == "shell")
        elif isinstance(value, Seq):
            for i, item in enumerate(value):
                if isinstance(item, str):
                    value[i] = self.expand(item, (*path, i))
                else:
                    self._expand_node("", item, (*path, i))

    def _expand_variables(self, variables: Map, path: KeyPath) -> None:
        """Expand the map form of ``environment``. Its keys are the user's names, and mean nothing to the host."""
        for name, value in variables.items():
            if isinstance(value, str):
                variables[name] = self.expand(value, (*path, name), name)
                continue
            self._expand_node("", value, (*path, name))
            if isinstance(value, Map) and list(value) == ["fromEnvVar"]:
                # As a reference, the variable is reported, skipped and withheld like any other.
                value["value"] = self.substitute(f"${{{value.pop('fromEnvVar')}}}", (*path, name))[0]

    def _expand_mapping(self, node: Map, path: KeyPath, *, has_command: bool) -> None:
        in_runner = len(path) > 2 and path[0] == "jobs" and path[2] in self.verbatim
        for key, value in node.items():
            if in_runner and self.is_verbatim((*path, key)):
                continue
            if has_command and key in _SHELL_KEYS and not isinstance(value, Map):
                continue
            if has_command and key == "environment" and isinstance(value, Map):
                self._expand_variables(value, (*path, key))
            elif isinstance(value, str) and in_runner and "$" in value and self.find_rule((*path, key)).template:
                node[key] = self._expand_template(value, (*path, key))
            elif isinstance(value, str):
                # `value` belongs to an entry of `environment`, or to a secret.
                name = node.get("key", path[-1]) if key == "value" else key
                new = self.expand(value, (*path, key), str(name))
                # A runner's section may hold the user's own data, whose keys mean nothing to the host.
                if new and (self.find_rule((*path, key)).path if in_runner else key in PATH_KEYS):
                    new = resolve_path(self.directory, new)
                if new is not value:
                    node[key] = new
            else:
                self._expand_node(key, value, (*path, key))

"""Validates a file against the composed schema.

jsonschema decides what is valid, so validation always agrees with ``cronstable schema``. It is the slowest step of
loading a job. Once a job is valid, other jobs of the same shape (see ``conversion``) are therefore not checked.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from jsonschema import Draft202012Validator
from jsonschema.exceptions import ValidationError
from msgspec import Struct, field

from cronstable.config.document import Map, Seq, YamlDocument
from cronstable.config.limits import MAX_FINDINGS
from cronstable.config.problems import prefix_paths
from cronstable.config.schema import JOB_REQUIRED, ComposedSchema, Schema
from cronstable.config.validation.conversion import Converter, JobShape, Rule, convert
from cronstable.config.validation.messages import describe_missing_key, explain_error
from cronstable.cron.forms import MAX_ITEMS
from cronstable.model.finding import KeyPath, Problem
from cronstable.model.job import Json
from cronstable.plugin.hints import SCHEDULE_KEY

_NO_COMMAND: Final = describe_missing_key((), "command")
NO_SCHEDULE: Final = describe_missing_key((), "schedule")


class Validation(Struct):
    """The result of validating one file.

    ``invalid_keys`` maps the index of each invalid job to its invalid keys. ``invalid_paths`` locates errors outside
    jobs. Only the parts of the file that contain a ``$`` or a file path are marked for interpolation. ``complete`` is
    False if there were too many errors to check all jobs.
    """

    problems: list[Problem] = field(default_factory=list)
    invalid_keys: dict[int, set[str]] = field(default_factory=dict)
    invalid_paths: set[KeyPath] = field(default_factory=set)
    jobs_to_interpolate: list[int] = field(default_factory=list)
    interpolate_sections: bool = False
    complete: bool = True


class Validator:
    """Validates files and remembers the job shapes that were valid."""

    def __init__(self, composed: ComposedSchema) -> None:
        self.composed = composed
        self.schema = schema = composed.schema
        self._job_schema: Schema = schema["properties"]["jobs"]["items"]
        self._job_validators: dict[tuple[str, ...], Draft202012Validator] = {}
        self.rule = Rule(schema, schema, True)
        jobs = self.rule.props["jobs"].items
        assert jobs is not None
        self.job_rule = jobs
        own = (key for key in ("schedule", "except", "onlyOn") if composed.owners.get(f"jobs[].{key}") == "cronstable")
        self._bounded_lists = [(key, MAX_ITEMS) for key in own]
        for key in composed.schedule_keys:
            if limit := self._job_schema["properties"].get(key, {}).get("maxItems"):
                self._bounded_lists.append((key, limit))
        self._valid_shapes: set[JobShape] = set()

    def check(self, document: YamlDocument, overrides: Mapping[str, Mapping[str, Json]]) -> Validation:
        """Convert the document's values in place and validate them.

        For each section in ``overrides``, only the keys listed there are validated.
        """
        checked = Validation()
        root = document.root
        if root is None:
            return checked
        converter = Converter(document.positions)
        rest: dict[str, object] = {}
        for i, (key, value) in enumerate(root.items()):
            if key == "jobs" and isinstance(value, Seq):
                rest[key] = []
                self._check_jobs(value, Converter(document.positions), checked)
                continue
            child = self.rule.props.get(key)
            if child is not None:
                if isinstance(value, str):
                    root[key] = convert(value, bool(document.positions[root.at + i] & 1), child)
                else:
                    converter.convert_node(value, child)
            section = root[key]
            if key in overrides and isinstance(section, Map):
                section = {k: section.get(k, v) for k, v in overrides[key].items()}
            rest[key] = section
        checked.interpolate_sections = converter.needs_interpolation or "include" in root
        for error in Draft202012Validator(self.schema).iter_errors(rest):
            checked.problems += explain_error(error)
            checked.invalid_paths.add(tuple(error.absolute_path))
        return checked

    def validate_job(self, job: object) -> Iterator[ValidationError]:
        """Validate one converted job, even if its shape is known.

        Each set of required keys has its own schema. A ``oneOf`` would make all of a job's text part of its shape.
        """
        keys = job if isinstance(job, dict) else ()
        lifted_by = {"command": self.composed.runners, "schedule": self.composed.schedule_keys}
        required = tuple(key for key in JOB_REQUIRED if key not in lifted_by or lifted_by[key].isdisjoint(keys))
        if required not in self._job_validators:
            self._job_validators[required] = Draft202012Validator(self._job_schema | {"required": list(required)})
        return iter(self._job_validators[required].iter_errors(job))

    def _check_jobs(self, jobs: Seq, converter: Converter, checked: Validation) -> None:
        rule = self.job_rule
        valid_shapes = self._valid_shapes
        disabled = 0
        for i, job in enumerate(jobs):
            if type(job) is Map:
                for key, limit in self._bounded_lists:
                    items = job.get(key)
                    if type(items) is Seq:
                        del items[limit + 1 :]  # One item too many is enough for the error.
                converter.needs_interpolation = False
                shape = converter.convert_mapping(job, rule)
                if converter.needs_interpolation:
                    checked.jobs_to_interpolate.append(i)
                if shape in valid_shapes:
                    continue
                errors = list(self.validate_job(job))
                if not errors:
                    valid_shapes.add(shape)
                    continue
            else:
                errors = list(self.validate_job(job))
            # The job's other keys get further checks, so that all mistakes are reported at once.
            problems = self._explain_job(job, errors)
            paths = [*(error.absolute_path for error in errors), *(problem.path for problem in problems)]
            checked.invalid_keys[i] = {str(path[0]) for path in paths if path}
            checked.problems += prefix_paths(("jobs", i), problems)
            disabled += isinstance(job, Map) and job.get("enabled") is False
            if len(checked.invalid_keys) - disabled > MAX_FINDINGS:
                checked.complete = False
                return

    def _explain_job(self, job: object, errors: list[ValidationError]) -> list[Problem]:
        problems = [problem for error in errors for problem in explain_error(error)]
        if isinstance(job, Map) and SCHEDULE_KEY in job and SCHEDULE_KEY not in self.job_rule.props:
            problems = [problem for problem in problems if problem != NO_SCHEDULE]
        if isinstance(job, Map) and any(isinstance(job[key], Map) for key in job.keys() - self.job_rule.props.keys()):
            # The unknown section may be a runner whose plugin is missing, and then no command is needed.
            return [problem for problem in problems if problem != _NO_COMMAND]
        hint = "add " + " or ".join(f"`{key}`" for key in ("command", *sorted(self.composed.runners)))
        return [Problem((), problem.message, hint=hint) if problem == _NO_COMMAND else problem for problem in problems]

"""Shows the jobs of all files to the plugins' validators, and warns of the validators that miss a crontab."""

from collections.abc import Mapping
from dataclasses import replace

from cronstable.config.document import YamlDocument
from cronstable.config.jobs import JobCollector
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Json
from cronstable.plugin.hints import FIRST_PARTY
from cronstable.plugin.hookspecs import CHECK_CONFIG, CHECK_JOBS
from cronstable.plugin.manager import Plugins


def check_all_jobs(
    job_set: JobCollector,
    plugins: Plugins,
    path: str,
    sections: Mapping[str, Mapping[str, Json]],
    documents: Mapping[str, YamlDocument],
) -> None:
    """Call ``cronstable_check_jobs``. A problem that points at no job or section is reported at ``path``."""
    jobs = tuple(job_set.jobs)
    for plugin, problem in plugins.job_validators.run(jobs, sections=sections):
        match problem.path:
            case ("jobs", int(i), *keys) if 0 <= i < len(jobs):
                job_set.report_at(jobs[i].name, replace(problem, path=tuple(keys)), plugin.distribution)
            case (str(section), *_) if section in documents:
                line, column, _ = documents[section].locate(problem.path)
                job_set.findings.add_problem(problem, documents[section].file, line, column, plugin.distribution)
            case _:
                job_set.findings.add_problem(problem, path, 0, 0, plugin.distribution)


def warn_of_unseen_crontabs(job_set: JobCollector, plugins: Plugins) -> None:
    """Name each third-party plugin that checks only YAML files, at the first job of a crontab."""
    job = next((job for job in job_set.jobs if job.options.from_crontab), None)
    if job is None:
        return
    for health in plugins.health:
        if not health.ok or health.plugin.distribution in FIRST_PARTY:
            continue
        if CHECK_CONFIG in health.hooks and CHECK_JOBS not in health.hooks:
            message = f"plugin {health.plugin} checks only YAML files, so it does not see the jobs of crontabs"
            hint = f"add the hook {CHECK_JOBS} to the plugin, or convert the files with `cronstable import crontab`"
            job_set.report_at(job.name, Problem((), message, Severity.ADVISORY, hint=hint), "cronstable")

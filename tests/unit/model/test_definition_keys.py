"""Lists, for every job key of our plugins, whether the API shows or masks its value."""

from collections.abc import Iterator, Mapping
from datetime import UTC
from typing import Any, Final

from cronstable.config import compose_schema
from cronstable.cron.expression import Schedule
from cronstable.model.definition import KEY_OF_FIELD, definitions
from cronstable.model.fingerprint import REDACTED
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.policies import FailsWhen
from cronstable.plugin.manager import load_plugins

SCHEDULE: Final = Schedule.parse("0 3 * * *", job_name="a", zone=UTC)
HOOKS: Final = ("onFailure", "onPermanentFailure", "onSuccess", "onLate", "alert")

SHOWN: Final = """
after after.job after.when alert.afterFailures alert.enabled alert.groupInterval alert.onMissed alert.repeatAfter
archiveOutput atEachStart captureStderr captureStdout catchupJitterSeconds celery.app celery.args celery.broker
celery.broker.fromEnvVar celery.broker.fromFile celery.lostAfter celery.queue celery.resultBackend
celery.resultBackend.fromEnvVar celery.resultBackend.fromFile celery.task celery.tls.ca celery.tls.cert clusterPolicy
command concurrencyPolicy concurrencyScope description docker.command docker.container docker.cpus docker.entrypoint
docker.host docker.hostname docker.image docker.init docker.mem_limit docker.network_mode docker.networks
docker.pids_limit docker.project docker.pull_policy docker.service docker.tls.ca docker.tls.cert docker.user
docker.volumes docker.volumes_from docker.working_dir enabled env_file except executionTimeout failsWhen.always
failsWhen.nonzeroReturn failsWhen.outputContains failsWhen.producesStderr failsWhen.producesStdout group
http.contentType http.expectedStatus
http.headers.*.fromEnvVar http.headers.*.fromFile http.keepAlive http.method http.proxyFromEnvironment
http.quoteIdempotencyKey http.secrets.*.fromEnvVar http.secrets.*.fromFile http.timeout http.tls.ca http.tls.cert
http.url.fromEnvVar http.url.fromFile importedFrom.crontab importedFrom.crontabChecksum importedFrom.host
importedFrom.lineChecksum inheritEnvironment killTimeout kubernetesJob.args kubernetesJob.command
kubernetesJob.deploymentId kubernetesJob.fromFile kubernetesJob.image kubernetesJob.kubeconfig kubernetesJob.namespace
kubernetesJob.serviceAccountName kubernetesJob.startTimeout kubernetesJob.ttlSecondsAfterFinished maxLineLength
memoryLimit monitor.fail monitor.log monitor.method monitor.proxyFromEnvironment monitor.start monitor.success
monitor.untilRepaired monitor.url.fromEnvVar monitor.url.fromFile monitorResources monitorResources.enabled
monitorResources.history monitorResources.interval name onFailure.retry.backoffMultiplier
onFailure.retry.exceptExitCodes onFailure.retry.initialDelay onFailure.retry.jitter onFailure.retry.maximumDelay
onFailure.retry.maximumRetries onLeaseLost onMissed onNodes onPaused onUnfinishedClaim onlyIfLastSucceeded onlyOn
outputAsMessage params.*.choices params.*.default params.*.description params.*.secret pool priority
redactArchivedSecrets report.apprise.maskSecrets report.apprise.timeout report.apprise.url.fromEnvVar
report.apprise.url.fromFile report.mail.from report.mail.html report.mail.maskSecrets report.mail.password.fromEnvVar
report.mail.password.fromFile report.mail.smtpHost report.mail.smtpPort report.mail.starttls report.mail.subject
report.mail.tls report.mail.to report.mail.username report.mail.validate_certs report.mailto.from report.mailto.html
report.mailto.maskSecrets report.mailto.password.fromEnvVar report.mailto.password.fromFile report.mailto.smtpHost
report.mailto.smtpPort report.mailto.starttls report.mailto.subject report.mailto.tls report.mailto.to
report.mailto.username report.mailto.validate_certs report.sentry.dsn.fromEnvVar report.sentry.dsn.fromFile
report.sentry.environment report.sentry.fingerprint report.sentry.level report.sentry.maskSecrets
report.sentry.maxStringLength report.shell.command report.shell.maskSecrets report.shell.shell report.shell.timeout
report.webhook.contentType report.webhook.headers.*.fromEnvVar report.webhook.headers.*.fromFile
report.webhook.maskSecrets report.webhook.method report.webhook.proxyFromEnvironment report.webhook.signature.header
report.webhook.signature.secret.fromEnvVar report.webhook.signature.secret.fromFile report.webhook.timeout
report.webhook.url.fromEnvVar report.webhook.url.fromFile saveLimit schedule schedule.at schedule.cron schedule.dayMatch
schedule.dayOfMonth schedule.dayOfWeek schedule.every schedule.from schedule.hour schedule.minute schedule.month
schedule.second schedule.until schedule.year shell skipExitCodes sla.lateAfterSeconds sla.maxRuntimeSeconds
sla.maxTimeSinceSuccessSeconds sla.minRuntimeSeconds ssh.command ssh.configFile ssh.deploymentId ssh.hosts ssh.lostAfter
startingDeadlineSeconds statsd.host statsd.port statsd.prefix streamPrefix successExitCodes tags timezone user utc
workingDirectory
"""
HIDDEN: Final = """
celery.broker.value celery.resultBackend.value celery.tls.key docker.tls.key environment environment.*
environment.*.fromEnvVar environment.*.fromFile environment.*.value http.body http.headers.*
http.headers.*.value http.secrets.*.value http.tls.key http.url http.url.value kubernetesJob.env kubernetesJob.env.*
kubernetesJob.env.*.value monitor.url.value report.apprise.url.value report.mail.body report.mail.password.value
report.mailto.body report.mailto.password.value
report.sentry.body report.sentry.dsn.value report.sentry.extra.* report.webhook.body report.webhook.headers.*
report.webhook.headers.*.value report.webhook.signature.secret.value report.webhook.url.value
"""
"""``report`` is the same under each hook; ``*`` stands for any key."""


def leaves(schema: Mapping[str, Any], path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Json]]:
    """Yield every leaf key below ``schema`` with a valid example value."""
    for one in schema.get("anyOf", schema.get("oneOf", ())):
        yield from leaves(one, path)
    for key, below in schema.get("properties", {}).items():
        yield from leaves(below, (*path, key))
    more = schema.get("additionalProperties")
    if isinstance(more, Mapping):
        yield from leaves(more, (*path, "*"))
    types = schema.get("type", ())
    for kind in [types] if isinstance(types, str) else types:
        if kind in _VALUES:
            yield path, next((word for word in schema.get("enum", ()) if word != schema.get("default")), _VALUES[kind])


_VALUES: Final[Mapping[str, Json]] = {"string": "word", "integer": 7, "number": 7.5, "boolean": True, "array": ["word"]}


def nested(path: tuple[str, ...], value: Json) -> dict[str, Json]:
    first, *rest = path
    return {first: nested(tuple(rest), value) if rest else value}


def masked(path: tuple[str, ...], value: Json) -> bool:
    """Return True if a job's definition masks this value. Otherwise the definition must show it."""
    fields = {key: name for name, key in KEY_OF_FIELD.items()}
    options: dict[str, Any] = {"raw": nested(path, value)}
    if path[0] in fields:
        options = {fields[path[0]]: value}
    elif path[:2] == ("failsWhen", "outputContains"):
        options = {"fails_when": FailsWhen(output_contains=("word",))}
    elif path[0] == "failsWhen":
        names = {"producesStdout": "produces_stdout", "producesStderr": "produces_stderr"}
        field = {**names, "nonzeroReturn": "nonzero_return", "always": "always"}[path[1]]
        options = {"fails_when": FailsWhen(**{field: not getattr(FailsWhen(), field)})}
    elif path[0] == "environment":
        options = {"environment": (("A", "word"),)}
    ((_, found),) = definitions([Job("a", "true", SCHEDULE, JobOptions(**options))])
    return REDACTED in str(found.keys)


def test_every_key_of_a_job_is_listed_as_shown_or_as_masked() -> None:
    job: Any = compose_schema(load_plugins({}))["properties"]["jobs"]["items"]
    found: dict[str, set[bool]] = {}
    for path, value in leaves(job, ()):
        key = path[1:] if path[0] in HOOKS and path[1] == "report" else path
        found.setdefault(".".join(key), set()).add(masked(path, value))
    assert sorted(key for key, ways in found.items() if ways == {False}) == SHOWN.split()
    assert sorted(key for key, ways in found.items() if ways == {True}) == HIDDEN.split()
    assert [key for key, ways in found.items() if len(ways) > 1] == []


def test_a_broker_url_with_a_password_is_masked() -> None:
    assert masked(("celery", "broker"), "amqp://user:hunter2@rabbit")
    assert masked(("celery", "resultBackend"), "redis://redis?password=hunter2")

"""Keys and variables that can have no effect are named, once, and nothing else is."""

import pytest

from cronstable.config import format_findings, load
from cronstable.model.finding import format_key_path
from tests.daemons import get_plugins

TELL = "{report: {shell: {command: page}}}"
CLUSTER = "cluster: {backend: filesystem, filesystem: {path: /mnt}}\n"
STATE = "state: {path: /var/lib/state}\n"
JUDGED = "failsWhen: {producesStdout: true}"
SLOW_RETRY = "maximumRetries: 1, initialDelay: 1h"
PARAMS = "params: {REGION: {default: eu}}"


def job(keys="", name="a", command="work", schedule="0 2 * * *"):
    action = f"command: {command}, " if command else ""
    return f"  - {{name: {name}, {action}schedule: '{schedule}', {keys}}}\n"


def one(keys="", **parts):
    return "jobs:\n" + job(keys, **parts)


def env(*pairs):
    return "environment: [" + ", ".join(f"{{key: {key}, value: '{value}'}}" for key, value in pairs) + "]"


@pytest.fixture
def check(tmp_path):
    def check(files, **environ):
        for name, text in ({"c.yaml": files} if isinstance(files, str) else files).items():
            (tmp_path / name).write_text(text)
        environ = {"TZ": "UTC", "PATH": "/bin", "HOME": "/root"} | environ
        result = load(str(tmp_path), plugins=get_plugins(), environ=environ, hostname="h", now=0)
        assert result.config is not None, format_findings(result.findings)
        return result.findings

    return check


NAMED = [
    (STATE + one("onMissed: run-all, concurrencyPolicy: Forbid"), "concurrencyPolicy", "concurrencyPolicy: Queue"),
    (STATE + one("onMissed: run-all, concurrencyPolicy: Replace"), "concurrencyPolicy", "concurrencyPolicy: Queue"),
    (
        STATE + one("onMissed: run-all, concurrencyPolicy: Forbid, concurrencyScope: cluster"),
        "concurrencyPolicy",
        "keep",
    ),
    (one(f"captureStdout: false, {JUDGED}"), "failsWhen.producesStdout", "remove `captureStdout: false`"),
    (one("captureStderr: false, failsWhen: {producesStderr: true}"), "failsWhen.producesStderr", "captureStderr"),
    (one("captureStdout: false, captureStderr: false, saveLimit: 10"), "saveLimit", "no output is captured"),
    (one("captureStdout: false, captureStderr: false, maxLineLength: 10"), "maxLineLength", "no output is captured"),
    (one("captureStderr: false, streamPrefix: x"), "streamPrefix", "no output is captured"),
    (one("captureStderr: false, monitor: {url: {value: 'https://h/x'}, log: true}"), "monitor.log", "no output"),
    (STATE + one("captureStderr: false, archiveOutput: true"), "archiveOutput", "no output is captured"),
    (STATE + one("saveLimit: 0, archiveOutput: true"), "archiveOutput", "saveLimit: 0"),
    (one("redactArchivedSecrets: false"), "redactArchivedSecrets", "without `archiveOutput`"),
    (one("shell: /bin/bash", command="[work]"), "shell", "one string"),
    ("defaults: {timezone: Asia/Tokyo}\n" + one("utc: true"), "utc", "timezone: null"),
    (one(f"onFailure: {{retry: {{{SLOW_RETRY}, maximumDelay: 5m}}}}"), "onFailure.retry.initialDelay", "raise"),
    (one("sla: {maxRuntimeSeconds: 60}"), "sla", "nobody is told"),
    (one("sla: {maxRuntimeSeconds: 60}, alert: {enabled: false}"), "sla", "onLate.report"),
    (one(f"sla: {{maxRuntimeSeconds: 2h}}, executionTimeout: 1h, onLate: {TELL}"), "sla.maxRuntimeSeconds", "earlier"),
    (one(f"sla: {{lateAfterSeconds: 9}}, onLate: {TELL}", schedule="@manual"), "sla.lateAfterSeconds", "times"),
    ("calendars: {x: {dates: [2027-01-04]}}\n" + one("except: [x]", schedule="@reboot"), "except", "times"),
    (STATE + one("onMissed: run-once", schedule="@reboot"), "onMissed", "times"),
    (STATE + one("onUnfinishedClaim: rerun", schedule="@manual"), "onUnfinishedClaim", "times"),
    (one("onUnfinishedClaim: rerun"), "onUnfinishedClaim", "add a `state`"),
    (one("onlyIfLastSucceeded: true", schedule="@manual"), "onlyIfLastSucceeded", "manual starts"),
    (one("outputAsMessage: true, captureStdout: true"), "outputAsMessage", "onSuccess.report"),
    (one(f"outputAsMessage: true, onSuccess: {TELL}"), "outputAsMessage", "captureStdout: true"),
    (one("atEachStart: true"), "atEachStart", "without `@reboot`"),
    (one("catchupJitterSeconds: 30"), "catchupJitterSeconds", "`H`"),
    (one("clusterPolicy: Leader"), "clusterPolicy", "every daemon"),
    (one("onLeaseLost: kill"), "onLeaseLost", "without `cluster`"),
    (CLUSTER + one("onLeaseLost: kill, clusterPolicy: EveryNode"), "onLeaseLost", "EveryNode"),
    (one("onFailure: {report: {mail: {to: a@example.org}}}"), "onFailure.report.mail", "`from`"),
    (one("alert: {report: {webhook: {method: PUT}}}"), "alert.report.webhook", "`url`"),
    (one("onSuccess: {report: {shell: {timeout: 5}}}"), "onSuccess.report.shell", "no destination"),
    (one("http: {url: 'https://h', secrets: {k: {value: abcd}}}", command=""), "http.secrets", "secrets.NAME"),
    (one("celery: {task: t, app: shop}, " + env(("A", "1")), command=""), "environment", "celery.kwargs"),
    (one(env(("PATH", "/opt/bin:$PATH"))), "environment[0].value", "`${PATH}`"),
    (one(env(("A", "1"), ("DIR", "$HOME/x"))), "environment[1].value", "`${HOME}`"),
    (one(env(("A", "$CRONSTABLE_RUN_ID"))), "environment[0].value", "use it in `command`"),
    (one(env(("A", "$DB_PASS"))), "environment[0].value", "`${NAME}`"),
    *(
        (one(env(("A", value))), "environment[0].value", "`${NAME}`")
        for value in ('"$DB_URL"', "postgres://u:$PW@h/db", "backup_$STAGE", "$app_dir/bin")
    ),
    (one(env(("DB_PASSWORD", "$DB_PASS"))), "environment[0].value", "`${NAME}`"),
    (one(env(("DB_PASSWORD", "$(cat /run/secret)"))), "environment[0].value", "is not run"),
    (one(env(("A", "dump-`date +%F`"))), "environment[0].value", "backticks"),
    (one(env(("A", "${HOME%/}/x"))), "environment[0].value", "`${NAME:-default}`"),
    (one("workingDirectory: '/data/{{ REGION }}', " + PARAMS), "workingDirectory", "no template"),
    (one(env(("A", "${B-x}"))), "environment[0].value", "`${NAME:-default}`"),
    (one(env(("A", "${B:?missing}"))), "environment[0].value", "`${NAME:-default}`"),
    (one(env(("A", "$(date +%F)"))), "environment[0].value", "is not run"),
    (one(env(("A", "~/x"))), "environment[0]", "`~` is not expanded"),
    (one("workingDirectory: $HOME/app"), "workingDirectory", "`${HOME}`"),
    (one("http: {url: 'https://h', headers: {X-Key: Bearer $TOKEN}}", command=""), "http.headers.X-Key", "braces"),
    (one(env(("A", "/data/${REGION:-eu}")) + ", " + PARAMS), "environment[0].value", "the parameter REGION"),
    (one("workingDirectory: '/data/${REGION:-eu}', " + PARAMS), "workingDirectory", "the parameter REGION"),
    (one(env(("A", "{{ params.REGION }}")) + ", " + PARAMS), "environment[0]", "no template"),
    (one(PARAMS, command="'work {{ REGION }}'"), "command", "no template"),
    (one(env(("REGION", "us")) + ", " + PARAMS), "environment[0]", "`default`"),
    (one(env(("A", "${CRONSTABLE_ATTEMPT:-0}"))), "environment[0].value", "variable of a run"),
    (one(env(("A", "/srv"), ("B", "${A:-/tmp}/x"))), "environment[1].value", "the job's `environment`"),
    (one(env(("CRONSTABLE_NODE", "x"))), "environment[0]", "each run sets"),
    (one(env(("A", "1"), ("A", "2"))), "environment[0]", "later entry"),
    (one(env(("TZ", "Asia/Tokyo"))), "environment[0]", "`timezone: Asia/Tokyo`"),
    (one(env(("CRON_TZ", "Asia/Tokyo"))), "environment[0]", "`timezone`"),
    (one(command="[work, $HOME/x]"), "command[1]", "without a shell"),
    (one(command="[work, -v, '--to=${TARGET}']"), "command[2]", "without a shell"),
]


@pytest.mark.parametrize(("text", "key", "words"), NAMED)
def test_a_key_of_a_job_is_named(check, text, key, words):
    (finding,) = check(text)
    assert (finding.severity, finding.line) == ("advisory", text.count("\n"))
    assert format_key_path(finding.path) == f"jobs[0].{key}"
    assert words in format_findings([finding])


@pytest.mark.parametrize(
    ("section", "key", "words"),
    [
        ("state: {path: $HOME/state}", "state.path", "`${HOME}`"),
        ("state: {path: ~/state}", "state.path", "`${HOME}`"),
        (CLUSTER.replace("/mnt", "~/lease").strip(), "cluster.filesystem.path", "`${HOME}`"),
        (f"notify: {TELL}", "notify", "use `alert`"),
        ("notify: {events: [quorum_loss], report: {shell: {command: page}}}", "notify.events[0]", "`cluster`"),
        (CLUSTER + "notify: {events: [state_store_failure], " + TELL[1:], "notify.events[0]", "`state`"),
        (CLUSTER + "notify: {events: [quorum_loss]}", "notify", "no reporter"),
        (CLUSTER + "notify: {events: [node_count_low], " + TELL[1:], "notify.events", "add `minNodes`"),
        (CLUSTER + "notify: {minNodes: 3, events: [node_count_low], " + TELL[1:], "notify.minNodes", "cannot count"),
        (
            CLUSTER + STATE + "notify: {minNodes: 3, events: [node_silence], " + TELL[1:],
            "notify.minNodes",
            "add `node_count_low`",
        ),
        (CLUSTER + STATE + "notify: {minNodes: 3}", "notify.minNodes", "add `report`"),
        (CLUSTER + "notify: {report: {mail: {to: a@example.org}}}", "notify.report.mail", "no destination"),
        (
            "web: {listen: ['http://127.0.0.1:1'], socketMode: '0600', authToken: {value: x}}",
            "web.socketMode",
            "Unix socket",
        ),
        (f"defaults: {{captureStdout: false, {JUDGED}}}", "defaults.failsWhen.producesStdout", "does not read"),
        ("defaults: {sla: {maxRuntimeSeconds: 60}}", "defaults.sla", "nobody is told"),
        ("defaults: {" + env(("PATH", "/x:$PATH")) + "}", "defaults.environment[0].value", "`${PATH}`"),
        ("defaults: {" + env(("A", "${REGION:-eu}")) + "}", "defaults.environment[0].value", "parameter REGION"),
    ],
)
def test_a_key_outside_the_jobs_is_named_once(check, section, key, words):
    (finding,) = check(f"{section}\n{one(PARAMS)}{job(PARAMS, name='b')}{job('killTimeout: 1', name='c')}")
    assert format_key_path(finding.path) == key
    assert words in format_findings([finding])
    assert "other place" not in finding.message


@pytest.mark.parametrize(
    "text",
    [
        one("captureStderr: false"),
        one("captureStderr: false, failsWhen: {producesStderr: false}"),
        one(JUDGED),
        one(f"enabled: false, captureStdout: false, {JUDGED}"),
        one(f"onFailure: {{retry: {{{SLOW_RETRY}}}}}"),
        one(f"sla: {{maxRuntimeSeconds: 60}}, alert: {TELL}"),
        one("sla: {maxRuntimeSeconds: 60}, onLate: {}"),
        one(f"sla: {{maxRuntimeSeconds: 60}}, executionTimeout: 1h, onLate: {TELL}"),
        one("utc: true, timezone: UTC"),
        one("onFailure: {report: {mail: {to: '', from: a@example.org}}}"),
        one("clusterPolicy: EveryNode"),
        CLUSTER + one("clusterPolicy: Leader, onLeaseLost: kill, onUnfinishedClaim: rerun"),
        STATE + "notify: {events: [state_store_failure], " + TELL[1:] + "\n" + one(),
        "defaults: {utc: false}\n" + one("timezone: Asia/Tokyo"),
        "defaults: {shell: /bin/bash}\n" + one(command="[work]") + job(name="b"),
        "defaults: {onFailure: {report: {mail: {from: a@example.org}}}}\n"
        + one()
        + job("onFailure: {report: {mail: {to: b@example.org}}}", name="b"),
        "defaults: {" + env(("A", "1")) + "}\n" + one("celery: {task: t, app: shop}", command="") + job(name="b"),
        "defaults: {" + env(("A", "1"), ("REGION", "us")) + "}\n" + one(env(("A", "2")) + ", " + PARAMS),
        one(env(("PATH", "/opt/bin:${PATH}"), ("A", "$$HOME"), ("B", "${SPECIAL}"))),
        one(env(("A", "pa$word"), ("B", "$2y$10$Nq3aBc"), ("C", "^a.*$"), ("D", "5$"), ("E", "$(POD_NAME)"))),
        one(env(("DB_PASSWORD", "P@$SW0RD"), ("SECRET_KEY", "$UPER-S3CRET"), ("PASS", "x$(a)${b=$HOME"))),
        one(env(("A", "a$_"), ("B", "-Wl,-rpath,$ORIGIN/lib"), ("C", "select `date`, `hostname` from v$log"))),
        one(env(("A", "${server.port:8080}"), ("B", "$remote_addr $host"), ("C", "DO $BODY$ end $BODY$"))),
        one(command="[rename, '${1}.bak']") + job(name="b", command="[dpkg-query, -Wf, '${Version}']"),
        one("docker: {image: a, command: [run, $HOME, '${X}']}", command=""),
        "defaults: {workingDirectory: /srv}\n" + one("docker: {image: a}", command="") + job(name="b"),
        one(env(("LEVEL", "${LEVEL:-info}"), ("LOG", "${LEVEL:-info}"))),
        one(env(("TZ", "Asia/Tokyo")) + ", timezone: UTC"),
        one("params: {REGION: {default: '${REGION:-eu}'}}, description: Cleans $HOME"),
        one(PARAMS, command="'work $REGION ${HOME} {{.Names}}'"),
        one(command="[sh, -c, $HOME/x]") + job(name="b", command="[awk, $NF]"),
    ],
)
def test_what_has_an_effect_is_not_named(check, text):
    assert format_findings(check(text, SPECIAL="$HOME", _="/bin/cronstable")) == ""


@pytest.mark.parametrize("line", ["env_file: app.env", "workingDirectory: /srv", "memoryLimit: 1GiB"])
def test_a_default_for_processes_is_named_if_all_jobs_have_runners(check, line):
    (finding,) = check({"c.yaml": f"defaults: {{{line}}}\n" + one("docker: {image: a}", command=""), "app.env": "A=1"})
    assert (finding.path, "with a runner" in finding.message) == (("defaults", line.partition(":")[0]), True)


@pytest.mark.parametrize(
    ("keys", "command", "remedy"),
    [
        ("env_file: ~/app.env", "work", "`~` is not expanded"),
        ("environment: [{key: A, fromFile: ~/login}]", "work", "`~` is not expanded"),
        ("environment: [{key: A, value: {fromFile: login}}]", "work", "in place of `value`"),
        ("monitor: {url: 'https://checks.example.org/x'}", "work", "`{value: ...}`"),
        ("docker: {image: a}, workingDirectory: /app", "", "`docker.working_dir`"),
        ("docker: {image: a}, memoryLimit: 1GiB", "", "`docker.mem_limit`"),
        ("docker: {image: a, environment: {A: b}}", "", "beside `docker`"),
        ("docker: {image: a, executionTimeout: 1h}", "", "beside `docker`"),
    ],
)
def test_an_error_says_what_would_work(tmp_path, keys, command, remedy):
    (tmp_path / "c.yaml").write_text(one(keys, command=command))
    (finding,) = load(str(tmp_path), plugins=get_plugins(), environ={"TZ": "UTC"}, hostname="h", now=0).findings
    assert (finding.severity, remedy in finding.hint) == ("error", True)


def test_each_start_means_nothing_to_a_job_of_the_leader(check):
    jobs = one("atEachStart: true", schedule="@reboot")
    (finding,) = check(
        CLUSTER + jobs + job("atEachStart: true, clusterPolicy: EveryNode", name="b", schedule="@reboot")
    )
    assert finding.message.endswith("it is set for `a`")
    assert check(jobs) == ()


def test_the_same_mistake_in_many_jobs_is_told_once(check):
    keys = env(("PATH", "/x:$PATH")) + ", catchupJitterSeconds: 5"
    findings = check("jobs:\n" + "".join(job(keys, name=f"j{i}") for i in range(300)))
    assert [(each.line, each.message.endswith("(and in 299 other places)")) for each in findings] == [(2, True)] * 2


def test_an_advisory_quotes_no_part_of_a_secret(check):
    (finding,) = check(one(env(("PASSWORD", "$ECRET99"))))
    assert "ECRET" not in format_findings([finding])


@pytest.mark.parametrize(
    ("files", "unused"),
    [
        ({"a.yaml": "defaults: {killTimeout: 1}", "b.yaml": one()}, True),
        ({"a.yaml": "defaults: {killTimeout: 1}", "crontab": "@daily true"}, True),
        ({"a.yaml": "defaults: {killTimeout: 1}\ninclude: [_b.yaml]", "_b.yaml": one()}, True),
        ({"a.yaml": "defaults: {killTimeout: 1}", "b.yaml": "include: [a.yaml]\n" + one()}, False),
        ({"a.yaml": "defaults: {killTimeout: 1}"}, False),
    ],
)
def test_defaults_that_no_job_inherits(check, files, unused):
    assert [(each.file[-6:], each.path) for each in check(files)] == [("a.yaml", ("defaults",))] * unused


def test_a_key_of_an_included_file_is_named_there(check):
    users = {f"{name}.yaml": "include: [_all.yaml]\n" + one(name=name) for name in "ab"}
    (finding,) = check({"_all.yaml": "\ndefaults: {onLeaseLost: term}", **users})
    assert (finding.file[-9:], finding.line) == ("_all.yaml", 2)


@pytest.mark.parametrize(
    ("line", "is_named"),
    [("PATH=/x:$PATH", True), ('B="$A/x"', True), ("B=${OTHER}", True), ("B='$HOME'", False), ("B=pa$word", False)],
)
def test_a_variable_in_an_env_file_or_a_crontab(check, line, is_named):
    findings = check({"c.yaml": one("env_file: app.env"), "app.env": f"A=1\n{line}\n"})
    assert ["line 2" in each.message and "not expanded" in each.message for each in findings] == [True] * is_named
    if "'" not in line:
        findings = check({"c.yaml": "", "crontab": f"A=1\n{line}\n@daily true\n"})
        assert [each.line for each in findings] == [2] * is_named


def test_a_variable_of_the_env_file_is_not_known_to_the_loader(check):
    (finding,) = check({"c.yaml": one("env_file: app.env, workingDirectory: '${APP:-/srv}'"), "app.env": "APP=/opt"})
    assert "not the job's `env_file`" in finding.message

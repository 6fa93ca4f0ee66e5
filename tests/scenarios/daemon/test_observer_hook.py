"""Third-party plugins use ``cronstable_run_observers`` in whole daemons."""

import sys
import textwrap

import pytest
from msgspec import structs

from cronstable.plugin.manager import load_plugins
from cronstable_daemon.lifecycle.plugin_observers import START_TIMEOUT, STOP_TIMEOUT
from tests.daemons import DUE, Fleet, get_plugins, virtual

INSTALLED = get_plugins()
JOB = {"name": "job", "command": "true", "schedule": "* * * * *"}
PLUGIN = """
from contextlib import asynccontextmanager
import anyio
from cronstable.api import *

heard = []

class Ear(Observer):
    def on_starting(self, job, key, variables):
        heard.append("starting")
        variables["EAR"] = key.run_id
    def on_started(self, job, run): heard.append("started")
    def on_finished(self, job, record): heard.append("finished")
    def on_ended(self, job, key, record): heard.append("ended")
    def on_interrupted(self, job, record, will_rerun): heard.append("interrupted")
    def on_recorded(self, record): heard.append("an event of the engine")

class Raises(Observer):
    def on_started(self, job, run): raise SystemExit
    def on_finished(self, job, record): raise ValueError

async def fail():
    raise ValueError("sesame")

@asynccontextmanager
async def observe(context):
%s

@hookimpl
def cronstable_run_observers():
    yield ObserverProvider(**{"name": __name__, "factory": f"{__name__}:observe", **dict(%s)})
"""
KEY = """
@hookimpl
def cronstable_config_fragments():
    yield ConfigFragment(id="urn:ear", schemas={"jobs[].ear": {"type": "integer", "examples": [1]}})
"""
RUN = ["starting", "started", "finished", "ended"]


def make_plugin(body="yield Ear()", fields=""):
    return PLUGIN % (textwrap.indent(textwrap.dedent(body), "    "), fields)


def make_fleet(job=JOB, **keys):
    fleet = Fleet(job, lasts=5.0, **keys)
    fleet.plugins = load_plugins({})
    return fleet


@virtual
async def test_an_observer_is_ready_for_the_first_run_and_flushes_after_the_last(install):
    body = """
        await anyio.sleep(2)
        queue = context.make_queue("ear", 5)

        async def deliver():
            await anyio.sleep(3)
            heard.append("delivered")

        class Busy(Ear):
            def on_started(self, job, run):
                super().on_started(job, run)
                context.set_usage(run.key, Resources(max_rss=7))
            def on_finished(self, job, record):
                super().on_finished(job, record)
                queue.submit(job.name, fail)
                queue.submit(job.name, deliver)

        yield Busy()
        await queue.finish(5)
    """
    module = install("acme-ear", make_plugin(body))
    async with make_fleet(JOB | {"schedule": "@reboot"}).running() as fleet:
        node = await fleet.start(wait=3)
        await node.stop()
        assert sys.modules[module].heard == [*RUN, "delivered"]
        assert fleet.starts[0].env["EAR"] == fleet.starts[0].run_id
        assert node.get_rows()[0].resources.max_rss == 7
        assert node.logged("ear of job") == ["ear of job job: ValueError (acme_ear.py, line 23)"]
        assert fleet.plugins.health[-1].provides == ("observer:acme_ear",)


@virtual
async def test_a_run_that_was_planned_ahead_gets_an_observers_variables(install):
    module = install("acme-ear", make_plugin())
    fleet = make_fleet()
    fleet.jobs = [JOB | {"name": f"job{number}"} for number in range(20)]
    async with fleet.running():
        await fleet.start()
        await fleet.wait_until(-0.01)
        assert sys.modules[module].heard == []
        await fleet.wait_until(1)
        assert [each.env["EAR"] == each.run_id for each in fleet.starts] == [True] * 20


@virtual
async def test_a_slow_observer_is_notified_of_the_run_that_a_crash_interrupted(install):
    module = install("acme-ear", make_plugin("await anyio.sleep(2)\nyield Ear()"))
    async with make_fleet(state="local").running() as fleet:
        # The fixtures hide the installed plugins, and a state section needs that of the file system.
        fleet.plugins = structs.replace(INSTALLED, observers=fleet.plugins.observers)
        node = await fleet.start()
        await fleet.wait_until(2)
        node.kill()
        await fleet.start(wait=30)
        assert sys.modules[module].heard == ["starting", "started", "interrupted"]


@pytest.mark.parametrize(
    ("body", "logged"),
    [
        ("await fail()\nyield Ear()", "failed: ValueError"),
        ("raise SystemExit('sesame')\nyield Ear()", "failed: SystemExit"),
        ("yield 'sesame'", "failed: TypeError"),
        ("yield Ear()\nawait fail()", "failed: ValueError"),
        ("async with anyio.create_task_group() as t:\n t.start_soon(fail)\n yield Raises()", "failed: ValueError ("),
        ("await anyio.sleep_forever()\nyield Ear()", "is not ready after 5 s"),
        ("yield Ear()\nawait anyio.sleep_forever()", "did not stop within 10 s"),
        ("yield Raises()", "a run observer failed"),
    ],
)
@virtual
async def test_a_faulty_observer_harms_neither_the_daemon_nor_other_observers(install, body, logged):
    install("acme-bad", make_plugin(body))
    module = install("acme-good", make_plugin("yield Ear()\nawait anyio.sleep(1)\nheard.append('left')"))
    async with make_fleet(at=DUE - START_TIMEOUT - 1).running() as fleet:
        fleet.expects_tracebacks = body == "yield Raises()"
        node = await fleet.start()
        await fleet.wait_until(10)
        await node.stop()
        assert fleet.clock.now().wall <= DUE + 11 + STOP_TIMEOUT
        assert [row.outcome for row in node.get_rows()] == ["success"]
        assert sys.modules[module].heard == [*RUN, "left"]
        assert node.logged(logged)
        assert node.logged("sesame") == node.logged("acme_good") == []


@virtual
async def test_a_late_observer_is_notified_of_later_runs(install):
    module = install("acme-ear", make_plugin("await anyio.sleep(30)\nyield Ear()"))
    async with make_fleet().running() as fleet:
        await fleet.start()
        await fleet.wait_until(70)
        assert len(fleet.starts) == 2
        assert sys.modules[module].heard == RUN


@pytest.mark.parametrize(
    ("check", "message"),
    [
        ("lambda value: [Problem((), f'{value} is too many')]", "3 is too many"),
        ("lambda value: int('sesame')", "failed on this section: ValueError (acme_ear.py, line 31)"),
    ],
)
@virtual
async def test_an_observer_checks_its_job_key(install, check, message):
    install("acme-ear", make_plugin(fields=f"key='ear', check={check}") + KEY)
    async with make_fleet(defaults={"ear": 3}).running() as fleet:
        (finding,) = fleet.load("a").findings
        assert finding.message.endswith(message)
        assert "defaults" in repr(finding)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ("factory='observe'", "package.module:callable"),
        ("name='a b'", "is not a letter"),
        ("key='jobs[].ear'", "is not a letter"),
        ("check=list", "key must name the job key"),
        ("key='ear', check=1", "check must be a callable"),
    ],
)
def test_a_wrong_descriptor_is_refused(install, fields, error):
    install("acme-ear", make_plugin(fields=fields))
    assert error in load_plugins({}).health[-1].error

"""Runs the daemon in the foreground with the real clock, files, network and processes."""

import gc
import logging
import os
import socket
import sys
import traceback
from collections.abc import Mapping, Sequence
from functools import partial
from typing import cast
lazy import faulthandler
lazy from logging.config import dictConfig

import anyio
from msgspec import Struct

from cronstable.config import ClusterConfig, Config, LoadResult
from cronstable.config.format import finding_to_json, format_advisories, format_findings
from cronstable.config.loaded import LoadedConfig
from cronstable.config.model import StateConfig
from cronstable.model.clock import Seconds
from cronstable.model.finding import Severity
from cronstable.plugin.contract.election import Election, ElectionContext
from cronstable.plugin.contract.host import Host, Service
from cronstable.plugin.contract.notifier import Notifier
from cronstable.plugin.contract.state_store import StateStore
from cronstable.plugin.descriptors import NotifierBackend, ServiceProvider
from cronstable.plugin.manager import Plugins, Provided, load_factory
from cronstable.process.plugin_processes import HostProcesses
from cronstable.process.posix_spawn import keep_descriptors_from_children, probe_process_start
from cronstable.process.process_scan import ProcSource, create_scanner
from cronstable.process.spawn import PosixSpawner, clean_signal_state
from cronstable.system.clock import SystemClock, SystemIds, SystemRng, read_monotonic
from cronstable.system.files import SystemFiles
from cronstable.system.http import HttpxClient
from cronstable.system.node_files import StateDirectoryFiles
from cronstable.system.node_lock import NodeLockFile
from cronstable.system.threads import ThreadLanes
from cronstable_daemon.assembly import assemble
from cronstable_daemon.lifecycle.dependencies import Dependencies, Supervisor
from cronstable_daemon.lifecycle.host import Seams
from cronstable_daemon.lifecycle.identity import DaemonNames, list_daemon_names
from cronstable_daemon.lifecycle.instance_lock import InstanceLock
from cronstable_daemon.lifecycle.json_log import JsonLog
from cronstable_daemon.lifecycle.plugin_imports import PluginImporter
from cronstable_daemon.lifecycle.refusal_record import RefusalRecord
from cronstable_daemon.lifecycle.stray_output import print_as_json
from cronstable_daemon.loading.loaders import create_loader, load_and_record_host, load_plugins_and_warn, print_findings
from cronstable_daemon.loading.shares import load_at_start
from cronstable_daemon.start.default_store import DefaultStore
from cronstable_daemon.start.refusal import print_refusal
from cronstable_daemon.system.console import Console, ConsoleHandler, format_plain_notice, hold_standard_descriptors
from cronstable_daemon.system.directory_names import DirectoryNames
from cronstable_daemon.system.machine_names import MachineNames
from cronstable_daemon.system.process_table import ProcTable
from cronstable_daemon.system.reaper import Reaper
from cronstable_daemon.system.signals import ignore_late_signals
from cronstable_daemon.system.standard_stream import PosixStream
lazy from cronstable_daemon.lifecycle.systemd import SystemdNotifier, send_datagram, take_settings
lazy from cronstable_daemon.start.refusal_message import tell_of_refusal

TEXT_LOG_FORMAT = "%(asctime)s %(levelname)s (%(name)s) %(message)s"
_LOGGING_SOURCE_FILE = logging._srcfile
_FINDING_LEVELS = {Severity.ERROR: logging.ERROR, Severity.ADVISORY: logging.WARNING, Severity.NOTE: logging.INFO}


class DaemonOptions(Struct, frozen=True):
    """The daemon's command-line options. ``form`` is the format of findings, and ``grace`` is the shutdown timeout."""

    path: str
    level: str
    form: str
    log_format: str = "text"
    grace: Seconds | None = None
    keep_going: bool = False


def serve(options: DaemonOptions) -> int:
    """Run the daemon until it stops, and return the exit code."""
    # The imported modules last as long as the daemon. Scanning them for garbage would delay its start.
    gc.freeze()
    hold_standard_descriptors()
    keep_descriptors_from_children()
    clean_signal_state()
    json_log = JsonLog(socket.gethostname()) if options.log_format == "json" else None
    notice = format_plain_notice if json_log is None else partial(json_log.format_notice, level=logging.WARNING)
    output = Console(1, format_notice=notice)
    errors = Console(2, format_notice=notice, after=output)
    log = _set_up_logging(errors, options.level, json_log)
    try:
        if json_log is not None:
            return _serve_with_json(options, log, json_log, output, errors)
        return _serve(options, log, None, output, errors)
    finally:
        output.close()
        errors.close()


def _serve_with_json(
    options: DaemonOptions, log: logging.Logger, json_log: JsonLog, output: Console, errors: Console
) -> int:
    with print_as_json(json_log, output, errors):
        try:
            return _serve(options, log, json_log, output, errors)
        except Exception:  # noqa: BLE001 - the interpreter would print the traceback as plain text
            entry = json_log.format_notice("the daemon has failed", logging.CRITICAL, exception=traceback.format_exc())
            print(entry, file=sys.stderr)
            return 1


def _print_refused_config(result: LoadResult, form: str, json_log: JsonLog | None) -> None:
    if json_log is None:
        print_findings(result, form)
        return
    for finding in result.findings:
        text, level = format_findings([finding]), _FINDING_LEVELS[finding.severity]
        print(json_log.format_notice(text, level, finding=finding_to_json(finding)), file=sys.stderr)


def _is_typed() -> bool:
    """Return True if a person has typed the command, and sees its output. Process 1 belongs to a container."""
    return os.isatty(0) and os.isatty(2) and os.getpid() != 1


def _tell_of_refusal(path: str, errors: str, files: Sequence[str], plugins: Plugins, log: logging.Logger) -> None:
    """Send a message, unless a person sees the errors."""
    if _is_typed():
        return

    tell_of_refusal(path, errors, files, plugins, log)


def _serve(
    options: DaemonOptions, log: logging.Logger, json_log: JsonLog | None, output: Console, errors: Console
) -> int:
    supervisor = _connect_to_systemd(log)
    plugins = load_plugins_and_warn(log.warning)
    store = DefaultStore(options.path, os.environ, log)
    read = create_loader(options.path, plugins, keep_going=options.keep_going, locate_store=store.locate)
    load = partial(load_and_record_host, partial(store.load, read))
    first = load_at_start(load, log.warning)
    if first.config is None:
        _print_refused_config(first, options.form, json_log)
        found = [finding for finding in first.findings if finding.severity is Severity.ERROR]
        _tell_of_refusal(options.path, format_findings(found), [each.file for each in found], plugins, log)
        return 1
    if json_log is not None:
        json_log.loaded = LoadedConfig(first.config, socket.gethostname())  # until the daemon has its own
    for advisory in format_advisories(first.findings):
        log.warning("%s", advisory)
    if not _check_process_start(first.config, log):
        _tell_of_refusal(options.path, "it cannot start any process; see its log", (), plugins, log)
        return 1
    configure = _LoggingConfigurator()
    configure(first.config.logging)
    clock, threads = SystemClock(), ThreadLanes()
    scanner = create_scanner(threads, clock)
    spawner = PosixSpawner(scanner)
    list_names = partial(list_daemon_names, path=options.path, hostname=socket.gethostname(), environ=os.environ)
    lock = InstanceLock(
        list_names=list_names if sys.platform == "linux" else lambda config: DaemonNames(()),
        read_environ=ProcSource().read_environ,
        machine=MachineNames(),
        directory=DirectoryNames(trusts_parents=supervisor is None),
        own_name=DirectoryNames(),
        owner_file=store,
        is_typed=_is_typed(),
        service_uid=None if supervisor is None else os.geteuid(),
        threads=threads,
        clock=clock,
        log=log,
    )
    factory = _PluginFactory(plugins)
    deps = Dependencies(
        seams=Seams(
            clock=clock,
            rng=SystemRng(),
            ids=SystemIds(),
            fs=SystemFiles(),
            http=HttpxClient(),
            threads=threads,
            processes=HostProcesses(spawner, clock, threads, os.environ),
            make_node_lock=partial(NodeLockFile, os.environ.get("TMPDIR") or "/tmp"),
            node_files=StateDirectoryFiles(os.environ, options.path),
        ),
        plugins=plugins,
        make_election=factory.election,
        make_service=factory.service,
        make_notifier=factory.notifier,
        make_store=factory.store,
        spawner=spawner,
        table=ProcTable(scanner),
        stdout=output,
        json_log=json_log,
        streams=(PosixStream("stdout", output, threads), PosixStream("stderr", errors, threads)),
        load=load,
        hostname=socket.gethostname(),
        log=log,
        configure_logging=configure,
        reaper=Reaper(spawner.get_owned_pids, clock),
        shutdown_grace=options.grace,
        environ=dict(os.environ),
        pid=os.getpid(),
        supervisor=supervisor,
        instance_lock=lock,
        refusal_record=RefusalRecord.locate(os.environ, options.path),
        plugin_importer=PluginImporter(threads, log),
    )
    _tune_garbage_collector()
    return anyio.run(_run, first, first.config, deps)


def _check_process_start(config: Config, log: logging.Logger) -> bool:
    """Log it if no process can start. Return False if the daemon must exit, since as leader it would fail commands."""
    if (error := probe_process_start()) is None:
        return True
    has_commands = any(job.runner is None for job in config.jobs)
    must_exit = has_commands and config.cluster is not None and config.cluster.elect_leader
    log.log(
        logging.ERROR if has_commands else logging.WARNING,
        "this daemon cannot start any process (%s), so %s; check its process limit (ulimit -u, TasksMax, pids.max) "
        "and its seccomp filter, or try another build of Python",
        error,
        "it exits and leaves the jobs to the other nodes" if must_exit else "every command will fail",
    )
    return not must_exit


def _connect_to_systemd(log: logging.Logger) -> Supervisor | None:
    """Return a notifier if systemd expects one. Call this before the environment is copied for jobs."""
    if not os.environ.get("NOTIFY_SOCKET"):
        return None

    # The watchdog aborts a hung daemon. The traceback then shows where it hung.
    faulthandler.enable(2)
    address, watchdog = take_settings(os.environ, os.getpid())
    return SystemdNotifier(
        send=lambda text: send_datagram(address, text),
        watchdog=watchdog,
        clock=SystemClock(),
        read_monotonic=read_monotonic,
        log=log,
    )


def _tune_garbage_collector() -> None:
    """Exempt the objects loaded so far from garbage collection, and collect less often.

    A burst of runs creates thousands of short-lived objects. With the default thresholds, it triggers several scans of
    the whole heap, which cost a tenth of the CPU time per run.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 20, 20)


async def _run(first: LoadResult, config: Config, deps: Dependencies) -> int:
    if refusal := await deps.instance_lock.acquire(config):
        print_refusal(refusal, deps.json_log)
        return 1
    code = await assemble(first, config, deps).run()
    ignore_late_signals()
    return code


def _set_up_logging(errors: Console, level: str, json_log: JsonLog | None) -> logging.Logger:
    handler = ConsoleHandler(errors)
    handler.setFormatter(json_log or logging.Formatter(TEXT_LOG_FORMAT))
    logging.basicConfig(level=level, handlers=[handler], force=True)
    # Our formats do not show these fields, and collecting them costs time for every record.
    logging.logThreads = logging.logProcesses = logging.logMultiprocessing = False
    logging._srcfile = None
    for client in ("httpx", "httpcore"):
        # These libraries log whole URLs, and the URL of a check-in or webhook is a secret.
        logging.getLogger(client).setLevel(logging.WARNING)
    return logging.getLogger("cronstable")


class _LoggingConfigurator:
    """Applies the ``logging`` section when it changed."""

    def __init__(self) -> None:
        self._seen: Mapping[str, object] | None = None

    def __call__(self, section: Mapping[str, object] | None) -> None:
        if section is None or section == self._seen:
            return
        self._seen = section

        # A user's format may show the source file and line.
        logging._srcfile = _LOGGING_SOURCE_FILE
        try:
            dictConfig(dict(section))
        except (ValueError, TypeError, AttributeError, ImportError) as error:
            logging.getLogger("cronstable").error("the logging section cannot be applied: %s", error)


class _PluginFactory:
    """Imports and calls the factories that plugins name in their descriptors."""

    def __init__(self, plugins: Plugins) -> None:
        self._plugins = plugins

    def election(self, config: ClusterConfig, context: ElectionContext, host: Host) -> Election:
        provided = self._plugins.election_backends[config.backend.name]
        instance = load_factory(provided.descriptor.factory, provided)(context, host)
        if not isinstance(instance, Election):
            raise TypeError(f"{provided.descriptor.factory} did not return an Election")
        return instance

    def store(self, config: StateConfig, host: Host) -> StateStore:
        provided = self._plugins.state_stores[config.backend.name]
        return cast(StateStore, load_factory(provided.descriptor.factory, provided)(config.settings, host))

    def service(self, provided: Provided[ServiceProvider], settings: object, host: Host) -> Service:
        return cast(Service, load_factory(provided.descriptor.factory, provided)(settings, host))

    def notifier(self, provided: Provided[NotifierBackend], settings: object, host: Host) -> Notifier:
        return cast(Notifier, load_factory(provided.descriptor.factory, provided)(settings, host))

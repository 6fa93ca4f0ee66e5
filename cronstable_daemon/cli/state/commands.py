"""The subcommands of ``cronstable state``."""

import json
import logging
import os
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final

import anyio
import click
lazy from rich.console import Console
lazy from rich.progress import Progress

from cronstable.configured_store import ConfiguredStore
from cronstable.model.lease import StoreUnavailable
from cronstable.model.printable import format_count, format_names
from cronstable.plugin.contract.state_store import StateStore, StoreInfo, Topology
from cronstable.plugin.errors import InvalidSettings
from cronstable.system.clock import SystemClock
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.cli.registry import DEFAULT_CONFIG
from cronstable_daemon.cli.state import archive, copy_mark
from cronstable_daemon.cli.state import copy as copying
from cronstable_daemon.cli.state.check import find_damage
from cronstable_daemon.cli.state.items import Item, list_items
from cronstable_daemon.cli.state.join import StoreJoiner
from cronstable_daemon.cli.state.joining_server import JoiningServer, find_joining_server
from cronstable_daemon.cli.state.located_store import LocatedStore
from cronstable_daemon.cli.state.repeats import advise_on_repeats, find_newest_times, list_repeated_jobs
from cronstable_daemon.engine.state.garbage_collection import Deleted, GarbageScan
from cronstable_daemon.engine.state.rules.retention import Retention, find_former_nodes

_log: Final = logging.getLogger("cronstable")

type Work = Callable[[StateStore, StoreInfo, ConfiguredStore], Awaitable[None]]

_config = click.option(
    "-c", "--config", metavar="PATH", default=DEFAULT_CONFIG, show_default=True, help="The configuration of the store."
)
_json = click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")


@click.group("state", invoke_without_command=True)
@_config
@_json
@click.pass_context
def state_command(context: click.Context, config: str, as_json: bool) -> None:
    """Inspect, check, clean up, back up, restore or migrate a state store.

    \b
    cronstable state info -c /etc/cronstable.d
    cronstable state backup state.jsonl

    These commands access the store directly and need no daemon. Each takes the options below. Daemons may keep running.
    A backup or migration then contains the writes that were acknowledged when each item was read. Leases are not
    copied, so stop the daemons before you switch them to a migrated store.

    Exit code: 0 on success, 1 for damage or a failure, 2 for wrong usage.
    """
    if context.invoked_subcommand is None:
        raise click.UsageError("name a command: info, check, gc, backup, restore or migrate")
    context.default_map = {context.invoked_subcommand: {"config": config, "as_json": as_json}}


@state_command.command("info")
@_config
@_json
def info_command(config: str, as_json: bool) -> None:
    """Show the store's backend, location, scope and contents.

    \b
    cronstable state info -c /etc/cronstable.d
    """

    async def work(store: StateStore, info: StoreInfo, configured: ConfiguredStore) -> None:
        streams, documents = await store.streams(), await store.documents()
        kinds = Counter(name.partition("/")[0] for name in streams)
        if as_json:
            summary = {"backend": info.backend, "topology": info.topology.value, "location": info.location}
            click.echo(json.dumps({**summary, "streams": dict(sorted(kinds.items())), "documents": len(documents)}))
            return
        click.echo(f"{info.backend} at {info.location} ({_SCOPES[info.topology]})")
        for kind, count in sorted(kinds.items()):
            click.echo(f"  {kind:<12}{count:>8} {'stream' if count == 1 else 'streams'}")
        click.echo(f"  {'documents':<12}{len(documents):>8}")

    _run_on_store(config, work)


@state_command.command("check")
@_config
@_json
@click.option("--repair", is_flag=True, help="Repair or quarantine damaged data. Nothing is deleted.")
def check_command(config: str, as_json: bool, repair: bool) -> None:
    """Check the store for damage. The exit code is 1 if damage remains.

    \b
    cronstable state check -c /etc/cronstable.d
    cronstable state check --repair

    This finds torn records, unsupported versions, foreign, half-written or unreadable files, and decreased fences.
    """

    async def work(store: StateStore, info: StoreInfo, configured: ConfiguredStore) -> None:
        found = []
        with _show_progress("checking", None) as advance:
            async for damage in find_damage(store, repair=repair):
                found.append(damage)
                advance()
        left = sum(not damage.repaired for damage in found)
        if as_json:
            rows = [{"what": d.what, "detail": d.detail, "repaired": d.repaired} for d in found]
            click.echo(json.dumps({"damage": rows, "left": left}))
        else:
            for damage in found:
                click.echo(f"{'repaired' if damage.repaired else 'DAMAGED'}  {damage.what}: {damage.detail}")
            hint = "" if repair or not left else "; --repair fixes or quarantines damage where possible"
            click.echo(f"{len(found)} found, {left} left{hint}" if found else "no damage")
        if left:
            raise click.exceptions.Exit(1)

    _run_on_store(config, work)


@state_command.command("gc")
@_config
@click.option("--dry-run", is_flag=True, help="List the streams and documents without deleting them.")
@_json
def gc_command(config: str, dry_run: bool, as_json: bool) -> None:
    """Delete the records of removed jobs and former nodes.

    \b
    cronstable state gc --dry-run

    A job counts as removed when no node has had it for gcGraceSeconds. A node's records are deleted when other nodes
    have run that long without it. Daemons also do this once a day.
    """

    def report(deleted: Iterable[Deleted], text: str) -> None:
        names: dict[str, list[str]] = {"streams": [], "documents": []}
        for kind, name in deleted:
            names[f"{kind}s"].append(name)
        click.echo(json.dumps({**names, "dry_run": dry_run, "message": text}) if as_json else text)

    async def work(store: StateStore, info: StoreInfo, configured: ConfiguredStore) -> None:
        if configured.gc_grace is None:
            report([], "garbage collection is turned off by gcGraceSeconds")
            return
        scan = GarbageScan(lambda op, call: call(store), dry_run=dry_run)
        manifests, now = await scan.read_manifests(), SystemClock().now().wall
        retention = Retention.from_manifests(manifests, configured.gc_grace, now)
        former = find_former_nodes(manifests, configured.gc_grace, now)
        if not retention.covered and not former:
            days = configured.gc_grace / 86_400
            span = "day" if days == 1 else f"{days:g} days"
            report([], f"nothing can be deleted yet: the nodes' job lists do not cover the last {span}")
            return
        verb = "would go" if dry_run else "dropped"
        deleted: dict[Deleted, None] = {}  # a dry run can find a checkpoint twice, by its job and by its node
        for step in (scan.delete_jobs(retention), scan.delete_nodes(former, manifests, retention)):
            async for kind, name in step:
                if not as_json and (kind, name) not in deleted:
                    click.echo(f"{verb}  {name}")
                deleted[kind, name] = None
        counts = Counter(kind for kind, _ in deleted)
        documents = f" and {format_count(counts['document'], 'document')}" if counts["document"] else ""
        report(deleted, f"{format_count(counts['stream'], 'stream')}{documents} {verb}")

    _run_on_store(config, work)


@state_command.command("backup")
@_config
@click.argument("file", type=click.Path(dir_okay=False))
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@_json
def backup_command(config: str, file: str, force: bool, as_json: bool) -> None:
    """Back up the store to FILE as JSON Lines, and verify the backup.

    \b
    cronstable state backup state.jsonl -c /etc/cronstable.d

    Run the command again to resume an interrupted backup from FILE.partial. The file contains job output, so protect it
    like the jobs' logs.
    """
    if os.path.exists(file) and not force:
        raise click.ClickException(f"{file} already exists; choose another name, or use --force")

    async def work(store: StateStore, info: StoreInfo, configured: ConfiguredStore) -> None:
        writer = archive.Writer(file)
        try:
            writer.open()
            items = copy_mark.remove_mark(await list_items(store))
            with _show_progress("backing up", len(items)) as advance:
                for item in items:
                    await writer.put(item)
                    advance()
            writer.drop_others([item.key for item in items])
            contents = writer.finish()
        finally:
            writer.close()
        kinds = Counter(kind for kind, _ in contents.digests)
        if as_json:
            click.echo(json.dumps({"file": file, "streams": kinds["stream"], "documents": kinds["document"]}))
            return
        counts = " and ".join(format_count(kinds[kind], kind) for kind in ("stream", "document"))
        click.echo(f"{file}: {counts}, read back and verified")

    _run_on_store(config, work)


@state_command.command("restore")
@_config
@click.argument("file", type=click.Path(exists=True, dir_okay=False))
@click.option("--force", is_flag=True, help="Allow a store that is not empty, and replace items that differ.")
@_json
def restore_command(config: str, file: str, force: bool, as_json: bool) -> None:
    """Restore the backup FILE into an empty store, and verify it.

    \b
    cronstable state restore state.jsonl -c /etc/cronstable.d

    Run the command again to resume an interrupted restore. With --force, streams and documents that differ are
    replaced. Those that are not in FILE are kept. A warning names the jobs that `onMissed` may repeat.
    """

    async def work(store: StateStore, info: StoreInfo, configured: ConfiguredStore) -> None:
        try:
            items = await copy_mark.add_mark(archive.read(file))
        except archive.BadArchive as error:
            raise click.ClickException(f"{file}: {error}") from None
        if not force:
            others = await copying.find_conflicts(items, store)
            if others:
                raise click.ClickException(
                    f"the store is not empty: {_format_names(others)}; --force replaces what differs, "
                    "but first stop all nodes that use the store"
                )
        copied = copying.CopyResult()
        with _show_progress("restoring", 2 * len(items)) as advance:
            await copying.copy_all(items, store, copied, advance, replace=force)
            mismatches = await copying.verify(copied, store, advance)
        await _warn_of_repeats(config, items)
        remedy = "; stop all nodes that use the store, and restore again with --force"
        _report_copy(copied, mismatches, as_json, remedy=remedy)

    _run_on_store(config, work)


async def _warn_of_repeats(path: str, items: Sequence[Item]) -> None:
    newest = await find_newest_times(items)
    loaded = load_once(path, offline=True).config
    names = None if loaded is None else list_repeated_jobs(newest, loaded.jobs, SystemClock().now().wall)
    if names is None or names:
        jobs = "any job with `onMissed`" if names is None else _format_names(names)
        click.echo(f"cronstable: {await advise_on_repeats(items, jobs)}", err=True)


@state_command.command("migrate")
@_config
@click.option("--to", "target", metavar="PATH", required=True, help="The configuration of the store to move to.")
@_json
def migrate_command(config: str, target: str, as_json: bool) -> None:
    """Copy the store to another of any backend, and verify the copy.

    \b
    cronstable state migrate -c old.yaml --to new.yaml

    The source keeps its data.

    Run the command again to resume an interrupted migration. Items that exist in the target with different content are
    reported and left unchanged.

    The stores of several single servers can be migrated into one shared store, one after another, even while a cluster
    uses it. Stop each server's daemon first. A server's pauses then cover only its own jobs. If other nodes have a job
    of the same name, that job keeps the cluster's records, and the command names it.
    """

    async def work(source: StateStore, info: StoreInfo, configured: ConfiguredStore) -> None:
        async with _load_store(target).open(_log) as (store, where):
            if (where.backend, where.location) == (info.backend, info.location):
                raise click.ClickException(f"both configurations name the store at {info.location}")
            if (server := await find_joining_server(source, info, store, where)) is not None:
                await join_store(server, source, store, configured.clock.now().wall, as_json=as_json)
                return
            items = await copy_mark.add_mark(await list_items(source))
            copied = copying.CopyResult()
            with _show_progress("copying", 2 * len(items)) as advance:
                await copying.copy_all(items, store, copied, advance, replace=False)
                mismatches = await copying.verify(copied, store, advance)
            _report_copy(copied, mismatches, as_json)

    _run_on_store(config, work)


async def join_store(
    server: JoiningServer, source: StateStore, target: StateStore, now: float, *, as_json: bool
) -> None:
    """Add a single server's store to a shared one, and say what was left out."""
    joiner = StoreJoiner(server=server, source=source, target=target, now=now)
    copied = copying.CopyResult()
    if await joiner.is_name_taken():
        raise click.ClickException(
            f"another server has already joined as node {server.node}; give this one another host name, "
            "start and stop its daemon once, and repeat the command"
        )
    if await joiner.is_done():
        click.echo(f"cronstable: node {server.node} has already joined this store", err=True)
        _report_copy(copied, [], as_json)
        return
    items = await joiner.list_items()
    with _show_progress("copying", 2 * len(items)) as advance:
        await joiner.join(items, copied, advance)
        mismatches = await copying.verify(copied, target, advance)
    if not mismatches:
        await joiner.mark_done()
    for note in _list_notes(server, kept=copied.conflicts):
        click.echo(f"cronstable: {note}", err=True)
    copied.conflicts = []
    _report_copy(copied, mismatches, as_json)


def _list_notes(server: JoiningServer, *, kept: list[str]) -> Iterator[str]:
    node = server.node
    yield f"the records of {format_count(len(server.jobs), 'job')} are for the node {node}; start it under that name"
    if server.clashing:
        yield (
            f"warning: other nodes also have {_format_names(sorted(server.clashing))}. The cluster keeps its own "
            f"records of those jobs. Their history, pauses, alerts and retries on {node} stay in the old store"
        )
    if kept:
        yield f"warning: the cluster keeps its own {_format_names(kept)}"
    if server.snapshot.through is None:
        yield f"warning: the daemon of {node} has not stopped in order; if it still runs, stop it and migrate again"


_SCOPES: Final = {
    Topology.PROCESS: "of one process",
    Topology.SINGLE_NODE: "of this machine",
    Topology.SHARED: "shared by all nodes",
}


def _report_copy(copied: copying.CopyResult, mismatches: list[str], as_json: bool, *, remedy: str = "") -> None:
    if as_json:
        counts = {"written": copied.written, "existing": copied.existing}
        click.echo(json.dumps({**counts, "conflicts": copied.conflicts, "mismatches": mismatches}))
    else:
        click.echo(f"{format_count(copied.written, 'record')} written, {copied.existing} were there")
    if copied.conflicts:
        raise click.ClickException(
            f"not copied, because the target has different content: {_format_names(copied.conflicts)}{remedy}"
        )
    if mismatches:
        raise click.ClickException(f"verification failed: {_format_names(mismatches)}{remedy}")
    if not as_json:
        click.echo("read back and verified")


def _format_names(names: list[str]) -> str:
    return format_names(names, 10)


def _load_store(path: str) -> ConfiguredStore:
    try:
        return LocatedStore(path)
    except InvalidSettings as error:
        raise click.ClickException(str(error)) from None


def _run_on_store(path: str, work: Work) -> None:
    """Run ``work`` on the store configured at ``path``. Turn store and file errors into exit code 1."""
    configured = _load_store(path)

    async def main() -> None:
        async with configured.open(_log) as (store, info):
            await work(store, info, configured)

    try:
        anyio.run(main)
    except StoreUnavailable as error:
        raise click.ClickException(f"the store cannot be used: {error}") from None
    except (archive.BadArchive, OSError) as error:
        raise click.ClickException(str(error)) from None


@contextmanager
def _show_progress(title: str, total: int | None) -> Iterator[Callable[[], None]]:
    """Show a progress bar if stderr is a terminal. Yield a function that advances it by one step."""
    console = Console(stderr=True)
    with Progress(console=console, disable=not console.is_terminal, transient=True) as progress:
        yield partial(progress.advance, progress.add_task(title, total=total))

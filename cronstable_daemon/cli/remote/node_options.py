"""The options that select a node, and the completion of job names and tags."""

import functools
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Any, Final, cast
from urllib.parse import urlencode, urlsplit

import click
from click.shell_completion import CompletionItem

from cronstable.model.job import Json
from cronstable_daemon.cli.registry import DEFAULT_CONFIG
from cronstable_daemon.cli.remote.client import (
    ErrorResponse,
    NodeClient,
    NodeError,
    build_job_path,
    create_client,
    create_socket_client,
    read_token,
)
from cronstable_daemon.cli.remote.error_hints import add_hints
from cronstable_daemon.cli.required_config import require_config
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.node import WhoamiJson
from cronstable_daemon.http_api.user_socket import USER_SOCKET
lazy from cronstable_daemon.cli.loading import load_builtin_section
lazy from cronstable_daemon.loading.loaders import create_loader, load_plugins_and_warn

URL_VARIABLE: Final = "CRONSTABLE_URL"
TOKEN_VARIABLE: Final = "CRONSTABLE_TOKEN"
TOKEN_FILE_VARIABLE: Final = "CRONSTABLE_TOKEN_FILE"


_OPTIONS: Final = (
    click.option(
        "--url", metavar="URL", help="The node's address: http://HOST:PORT, https://HOST:PORT or unix:///PATH."
    ),
    click.option("--socket", metavar="PATH", help="The node's Unix socket."),
    click.option("-c", "--config", metavar="PATH", help="Use the first web.listen address of this configuration."),
    click.option("--token-file", metavar="FILE", help="A file that holds the API token."),
)

ran_on_option: Final = click.option("--node", "ran_on", metavar="NAME", help="Show only the runs of this node.")

EPILOG: Final = (
    f"Without --url, --socket and -c the address comes from {URL_VARIABLE} or else {DEFAULT_CONFIG}. The token comes "
    f"from --token-file, {TOKEN_FILE_VARIABLE}, {TOKEN_VARIABLE} or a token file that the configuration names."
)
"""The last paragraph in the help of commands that contact a node."""


def node_options[F: Callable[..., object]](command: F) -> F:
    """Add the options that select a node to a click command, and pass it the resulting client as ``node``."""

    @functools.wraps(command)
    def with_node(*args: Any, **options: Any) -> object:
        named = {name: options.pop(name) for name in ("url", "socket", "config", "token_file")}
        with open_node(**named) as node:
            return command(*args, node=node, **options)

    return cast("F", optional_node_options(with_node))


def optional_node_options[F: Callable[..., object]](command: F) -> F:
    """Add the options that select a node to a command that may need none. It passes them to ``open_node``."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@contextmanager
def open_node(
    *, url: str | None, socket: str | None, config: str | None, token_file: str | None
) -> Iterator[NodeClient]:
    """Provide the client for these options, and add hints to its errors."""
    node = select_node(url=url, socket=socket, config=config, token_file=token_file)
    with add_hints(node, _list_typed_jobs(click.get_current_context())):
        yield node


def _list_typed_jobs(context: click.Context) -> list[str]:
    """Return the names and patterns of jobs on the command line."""
    typed: list[str] = []
    for parameter in context.command.params:
        if parameter.type is JOB and (value := context.params.get(str(parameter.name))):
            typed += [value] if isinstance(value, str) else value
    return typed


def reason_option[F: Callable[..., object]](command: F) -> F:
    """Add ``--reason`` to a click command, below ``node_options``. The client sends it with each action."""

    @functools.wraps(command)
    def with_reason(*args: Any, node: NodeClient, reason: str | None, **options: Any) -> object:
        return command(*args, node=node if reason is None else replace(node, reason=reason), **options)

    decorated = click.option("--reason", metavar="TEXT", help="Say why, for `cronstable actions`.")(with_reason)
    return cast("F", decorated)


def build_query(**values: str | int | None) -> str:
    """Return a URL query, with its question mark, from the values that are not None."""
    query = urlencode({key: value for key, value in values.items() if value is not None}, errors="replace")
    return query and f"?{query}"


def select_node(*, url: str | None, socket: str | None, config: str | None, token_file: str | None) -> NodeClient:
    """Create a client from the options or the environment. Raises ``click.ClickException``."""
    if sum(given is not None for given in (url, socket, config)) > 1:
        raise click.UsageError("--url, --socket and -c each name the node: give one of them")
    if url is None and socket is None and config is None:
        url = os.environ.get(URL_VARIABLE) or None
        if url is None and not os.path.exists(DEFAULT_CONFIG):
            raise click.UsageError(f"which node? --url http://HOST:PORT, --socket PATH, -c CONFIG, or {URL_VARIABLE}")
    source = token_file or os.environ.get(TOKEN_FILE_VARIABLE) or ""
    token = read_token(source) if source else os.environ.get(TOKEN_VARIABLE) or None
    certificate, hint = None, ""
    if socket is None and url is None:
        if token is None and config in (None, DEFAULT_CONFIG) and _needs_user_socket():
            return create_socket_client(USER_SOCKET)
        url, web, certificate = _read_web_section(config or DEFAULT_CONFIG)
        if token is None:
            try:
                token, source = find_local_token(web)
            except NodeError as error:
                hint = error.message  # The request may need no token.
    try:
        client = create_socket_client(str(socket), token) if url is None else create_client(url, token, certificate)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    return replace(client, token_source=source or TOKEN_VARIABLE, token_hint=hint or client.token_hint)


def _needs_user_socket() -> bool:
    """Return True if the service has a socket for users, and its configuration gives this user nothing better."""
    if not os.path.exists(USER_SOCKET) or os.geteuid() == 0:
        return False
    try:
        address, web, _ = _read_web_section(DEFAULT_CONFIG)
    except click.ClickException:
        return True
    url = urlsplit(address)
    if url.scheme == "unix" and not os.access(url.path, os.W_OK):
        return True
    if not (web.get("authToken") or web.get("authTokens")):
        return False  # A local caller may do everything.
    with suppress(NodeError):
        find_local_token(web)
        return False
    anonymous = str(web.get("anonymousScopes"))
    if "control" in anonymous:
        return False
    if "view" in anonymous:
        return _has_own_jobs()  # She could see all jobs, but could not start her own.
    return True


def _has_own_jobs() -> bool:
    try:
        create_socket_client(USER_SOCKET).get(WhoamiJson, "/whoami")
    except NodeError:
        return False
    return True


def _read_web_section(path: str) -> tuple[str, Mapping[str, Json], str | None]:
    """Return a configuration's first address, its section ``web``, and the file of its certificate."""
    config = load_builtin_section(path, "web").config
    if config is None or "web" not in config.sections or "${" in str(config.sections["web"].get("listen")):
        config = require_config(path)  # Its findings may say why.
    web = config.sections.get("web", {})
    listen = web.get("listen")
    first = listen[0] if isinstance(listen, list) and listen else listen
    if not isinstance(first, str):
        raise NodeError(f"{path} has no web.listen, so its daemon cannot be reached")
    tls = web.get("tls")
    certificate = tls.get("cert") if isinstance(tls, dict) else None
    return first, web, str(certificate) if certificate else None


def find_local_token(web: Mapping[str, Json]) -> tuple[str, str]:
    """Return a token of the section ``web`` that may do everything, and its file. Raise ``NodeError`` if there is none.

    The label ``local`` comes first, so that actions are not recorded under the label of a person.
    """
    problems = []
    for row in sorted(_list_control_tokens(web), key=lambda row: row.get("label") != "local"):
        file = row.get("fromFile")
        if isinstance(file, str) and not any(map(row.get, ("value", "jobs", "userHeader"))):
            try:
                return read_token(file), file
            except NodeError as error:
                problems.append(error.message)
    if problems:
        raise NodeError("; ".join([*problems, "--token-file names another file"]))
    remedy = "add one with the label `local` to web.authTokens, or give --token-file"
    lack = "no token of the configuration has `fromFile` and the scope `control`, without `jobs` and `userHeader`"
    raise NodeError(f"{lack}; {remedy}")


def _list_control_tokens(web: Mapping[str, Json]) -> Iterator[Mapping[str, Json]]:
    """Yield ``authToken``, which has all scopes, and each of ``authTokens`` that has the scope ``control``."""
    single, labelled = web.get("authToken"), web.get("authTokens")
    if isinstance(single, dict):
        yield single
    if isinstance(labelled, list):
        for row in labelled:
            if isinstance(row, dict) and "control" in str(row.get("scopes")):
                yield row


def is_pattern(node: NodeClient, text: str) -> bool:
    """Return True if ``text`` has a wildcard, and no job has exactly that name."""
    if set(text).isdisjoint("*?["):
        return False
    try:
        node.get(JobJson, build_job_path(text))
    except ErrorResponse as error:
        # A token may be allowed to control jobs, but not to view them.
        return error.status == HTTPStatus.NOT_FOUND or "*" in text
    return False


class JobName(click.types.StringParamType):
    """A job name argument. Completions come from the selected node, or else from the configuration."""

    name = "job"

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        """Return the job names that start with ``incomplete``. Errors give an empty list."""
        return [CompletionItem(name) for name in _find_tags_by_job(ctx) if name.startswith(incomplete)]


JOB: Final = JobName()


def _complete_tag(context: click.Context, option: click.Parameter, incomplete: str) -> list[str]:
    tags = {tag for own in _find_tags_by_job(context).values() for tag in own}
    return sorted(tag for tag in tags if tag.startswith(incomplete))


tag_option: Final = click.option(
    "--tag",
    "tags",
    metavar="TAG",
    multiple=True,
    shell_complete=_complete_tag,
    help="Only the jobs with this tag. If repeated, those with any of the tags.",
)


def _find_tags_by_job(context: click.Context) -> dict[str, Sequence[str]]:
    given = {key: context.params.get(key) for key in ("url", "socket", "config", "token_file")}
    try:
        return {str(row.get("name")): row.get("tags", ()) for row in select_node(**given).get_rows(JobJson, "/jobs")}
    except click.ClickException, OSError, ValueError:
        return _load_tags_by_job(given["config"])


def _load_tags_by_job(path: str | None) -> dict[str, Sequence[str]]:
    result = create_loader(path or DEFAULT_CONFIG, load_plugins_and_warn(lambda _: None))()
    return {} if result.config is None else {job.name: job.options.tags for job in result.config.jobs}

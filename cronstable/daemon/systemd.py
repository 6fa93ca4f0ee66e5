"""Reports the daemon's state to systemd with the protocol of sd_notify(3)."""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, MutableMapping
from typing import Final

from cronstable.daemon.components import Components, Phase
from cronstable.model.clock import Clock, Seconds

STATUS_INTERVAL: Final[Seconds] = 5.0


class SystemdNotifier:
    """Sends phase changes, a status line and watchdog pings. ``watchdog`` is systemd's timeout, if it has one."""

    def __init__(
        self,
        *,
        send: Callable[[str], None],
        watchdog: Seconds | None,
        clock: Clock,
        read_monotonic: Callable[[], Seconds],
        log: logging.Logger,
    ) -> None:
        self._send = send
        self._watchdog = watchdog
        self._clock = clock
        self._read_monotonic = read_monotonic
        self._log = log
        self._phase: Phase = "starting"
        self._pending: list[str] = []
        self._failing = False

    def enter(self, phase: Phase, parts: Components) -> None:
        """Announce a new phase. Only a ready daemon can be reloading, and a stopping one is never ready again."""
        if self._phase in (phase, "stopping") or (phase, self._phase) == ("reloading", "starting"):
            return
        self._phase = phase
        self._pending = [f"{phase.upper()}=1"]
        if phase == "reloading":
            self._pending.append(f"MONOTONIC_USEC={int(self._read_monotonic() * 1e6)}")
        self._notify(parts)

    async def run(self, parts: Components) -> None:
        """Refresh the status and ping the watchdog. This runs on the scheduler's loop, so a hang stops the pings."""
        interval = STATUS_INTERVAL if self._watchdog is None else min(STATUS_INTERVAL, self._watchdog / 3)
        while True:
            self._notify(parts)
            await self._clock.sleep(interval)

    def _notify(self, parts: Components) -> None:
        """Send one message. If that fails, the next message repeats the phase change."""
        lines = [*self._pending, f"STATUS={_describe(self._phase, parts)}"]
        if self._watchdog is not None:
            lines.append("WATCHDOG=1")
        try:
            self._send("\n".join(lines))
        except OSError as error:
            if not self._failing:
                self._log.warning("systemd cannot be notified through NOTIFY_SOCKET: %s", error)
            self._failing = True
        else:
            self._pending, self._failing = [], False


def _describe(phase: Phase, parts: Components) -> str:
    if phase == "starting":
        return phase
    if phase == "stopping":
        return f"stopping, {parts.launcher.active_count} running"
    count = len(parts.scheduler.jobs)
    facts = [f"{count} job{'' if count == 1 else 's'}", f"{parts.launcher.active_count} running"]
    if parts.cluster.elects:
        facts.append(_describe_role(parts))
    if not parts.reloader.health.ok:
        facts.append("the last reload failed")
    return ", ".join(facts)


def _describe_role(parts: Components) -> str:
    try:
        view = parts.cluster.view()
    except Exception:  # noqa: BLE001 - a plugin's view must not end the daemon
        return "role unknown"
    if view is None or not view.quorate:
        return "no quorum"
    return "leader" if view.is_leader else "follower"


def take_settings(environ: MutableMapping[str, str], pid: int) -> tuple[str, Seconds | None]:
    """Return the socket address and the watchdog timeout. Remove their variables, so that no job inherits them."""
    address, micros = environ.pop("NOTIFY_SOCKET"), environ.pop("WATCHDOG_USEC", "")
    watched = environ.pop("WATCHDOG_PID", str(pid)) == str(pid) and micros.isdecimal() and int(micros) > 0
    return address, int(micros) / 1e6 if watched else None


def send_datagram(address: str, text: str) -> None:
    """Send ``text`` to a Unix socket without blocking. An address that begins with ``@`` is abstract."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.setblocking(False)
        sender.sendto(text.encode(), f"\0{address[1:]}" if address.startswith("@") else address)

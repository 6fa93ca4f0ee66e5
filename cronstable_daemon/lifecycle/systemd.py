"""Reports the daemon's state to systemd with the protocol of sd_notify(3)."""

import logging
import socket
from collections.abc import Callable, MutableMapping
from typing import Final

from attrs import define

from cronstable.model.clock import Clock, Seconds
from cronstable_daemon.lifecycle.dependencies import Phase

STATUS_INTERVAL: Final[Seconds] = 5.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class SystemdNotifier:
    """Sends phase changes, a status line and watchdog pings. ``watchdog`` is systemd's timeout, if it has one."""

    _send: Callable[[str], None]
    _watchdog: Seconds | None
    _clock: Clock
    _read_monotonic: Callable[[], Seconds]
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._phase: Phase = "starting"
        self._pending: list[str] = []
        self._failing = False

    def enter(self, phase: Phase, describe: Callable[[], str]) -> None:
        """Announce a new phase. Only a ready daemon can be reloading, and a stopping one is never ready again."""
        if self._phase in (phase, "stopping") or (phase, self._phase) == ("reloading", "starting"):
            return
        self._phase = phase
        self._pending = [f"{phase.upper()}=1"]
        if phase == "reloading":
            self._pending.append(f"MONOTONIC_USEC={int(self._read_monotonic() * 1e6)}")
        self._notify(describe)

    async def run(self, describe: Callable[[], str]) -> None:
        """Refresh the status and ping the watchdog. This runs on the scheduler's loop, so a hang stops the pings."""
        interval = STATUS_INTERVAL if self._watchdog is None else min(STATUS_INTERVAL, self._watchdog / 3)
        while True:
            self._notify(describe)
            await self._clock.sleep(interval)

    def _notify(self, describe: Callable[[], str]) -> None:
        """Send one message. If that fails, the next message repeats the phase change."""
        status = "starting" if self._phase == "starting" else describe()
        lines = [*self._pending, f"STATUS={status}"]
        if self._watchdog is not None:
            lines.append("WATCHDOG=1")
        try:
            self._send("\n".join(lines))
        except OSError as error:
            if not self._failing:
                self._log.warning("systemd cannot be notified through NOTIFY_SOCKET: %s", error)
            self._failing = True
        else:
            self._pending = []
            self._failing = False


def take_settings(environ: MutableMapping[str, str], pid: int) -> tuple[str, Seconds | None]:
    """Return the socket address and the watchdog timeout. Remove their variables, so that no job inherits them."""
    address = environ.pop("NOTIFY_SOCKET")
    micros = environ.pop("WATCHDOG_USEC", "")
    watched = environ.pop("WATCHDOG_PID", str(pid)) == str(pid) and micros.isdecimal() and int(micros) > 0
    return address, int(micros) / 1e6 if watched else None


def send_datagram(address: str, text: str) -> None:
    """Send ``text`` to a Unix socket without blocking. An address that begins with ``@`` is abstract."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.setblocking(False)
        sender.sendto(text.encode(), f"\0{address[1:]}" if address.startswith("@") else address)

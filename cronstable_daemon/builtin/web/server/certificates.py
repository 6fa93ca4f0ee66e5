"""Reads the expiry times of the web service's certificates for the metrics."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from cronstable.api import Host, parse_expiry_times
from cronstable_daemon.builtin.web.settings import Tls

REFRESH_INTERVAL: Final = 60.0
READ_TIMEOUT: Final = 10.0


class CertificateExpiryReader:
    """Keeps the ``expiry_times`` of the configured certificates, keyed by use and file."""

    def __init__(self, host: Host, tls: Tls | None) -> None:
        self._host = host
        self.configure(tls)

    def configure(self, tls: Tls | None) -> None:
        """Follow the files of ``tls`` from now on."""
        self._files = {} if tls is None else {"web": tls.cert, "web-client-ca": tls.client_ca}
        self._refreshed_at = float("-inf")
        self.expiry_times: Mapping[tuple[str, str], float] = {}

    async def refresh(self) -> None:
        """Read the certificate files again, at most once a minute. A read error clears the expiry times."""
        now = self._host.clock.now().boot
        if not self._files or now - self._refreshed_at < REFRESH_INTERVAL:
            return
        self._refreshed_at = now
        try:
            self.expiry_times = await self._host.threads.run(self._read, timeout=READ_TIMEOUT, lane="web")
        except OSError as error:
            self._host.log.warning("web: cannot read the expiry times of the certificates: %s", error)
            self.expiry_times = {}

    def _read(self) -> Mapping[tuple[str, str], float]:
        """Return the earliest expiry time in each file."""
        earliest = {}
        for use, path in self._files.items():
            if not path:
                continue
            times = list(parse_expiry_times(Path(path).read_text("ascii", "replace")))
            if times:
                earliest[use, path] = min(times)
        return earliest

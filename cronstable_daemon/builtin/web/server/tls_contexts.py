"""Tracks the current TLS context, so that connections with a replaced certificate can be closed."""

import asyncio
import ssl


class TlsContexts:
    """The TLS context for new connections.

    Connections with an older context must be closed: its key may have leaked, or its client CA may be distrusted.
    """

    def __init__(self) -> None:
        self.current: ssl.SSLContext | None = None

    def is_outdated(self, transport: asyncio.BaseTransport | None) -> bool:
        """Return True if the connection uses a certificate that has been replaced."""
        context = None if transport is None else transport.get_extra_info("sslcontext")
        return context is not None and context is not self.current

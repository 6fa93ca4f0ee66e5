"""The election over a ``CasStore``."""

from collections.abc import Callable, Sequence

import anyio

from cronstable.election.cas.store import CasStore
from cronstable.election.lease_backend import LeaseBackend
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.election import ElectionContext, LeaseField
from cronstable.plugin.descriptors import Capability


class CasBackend(LeaseBackend):
    """The ``LeaseBackend`` of a ``CasStore``, with claims and @reboot marks. Its ``rehearse`` calls ``check``."""

    def __init__(
        self,
        store: CasStore,
        context: ElectionContext,
        *,
        lease_fields: Sequence[LeaseField] | Callable[[], Sequence[LeaseField]] = (),
        describe: Callable[[str], str] | None = None,
    ) -> None:
        super().__init__(
            store,
            context,
            store.host,
            timing=store.timing,
            capabilities=frozenset({Capability.OCCURRENCE_CLAIMS}),
            lease_fields=lease_fields,
            describe=describe,
        )
        self._check = store.check
        self._driver_errors = tuple(store.errors)

    async def rehearse(self) -> None:
        # Close the store if the check fails, because this election will never run.
        timeout = self._context.connect_timeout
        try:
            with anyio.move_on_after(timeout):
                return await self._check()
            raise StoreUnavailable(f"no answer within {timeout:g} s")
        except self._driver_errors as error:
            await self._close_store()
            raise StoreUnavailable(str(error) or type(error).__name__) from error
        except BaseException:
            await self._close_store()
            raise

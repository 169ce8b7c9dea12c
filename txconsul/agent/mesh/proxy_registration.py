"""Where the registration of a connected proxy comes from."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from txconsul.agent.mesh.queries import Queries
from txconsul.door.agent_context import LocalServices
from txconsul.records.catalog.services import Locality, NodeService


class Registration(NamedTuple):
    """
    A proxy as it was registered.

    @ivar needs_defaults: whether C{proxy-defaults} and C{service-defaults} apply to it. They are not in C{service}.
    @ivar node_locality: applies if C{service} has none.
    """

    service: NodeService
    needs_defaults: bool
    node_locality: Locality | None = None


class RegistrationSource(Protocol):
    """
    The source of one proxy's registration.

    @ivar missing: for the log, while there is none; empty if that is no problem.
    """

    missing: str

    def get(self, queries: Queries) -> Registration | None:
        """Return the present registration. This is called at each update; a change of a query's result causes one."""

    def stop(self) -> None:
        """The proxy has disconnected."""


class LocalRegistration:
    """A service of this agent; see L{RegistrationSource}."""

    missing = "its proxy is not registered at this agent"

    def __init__(self, local: LocalServices, id: str, changed: Callable[[], object]) -> None:
        """@param changed: called at each change of the service."""
        self._local = local
        self._id = id
        self._unwatch = local.watch(id, changed)

    def get(self, queries: Queries) -> Registration | None:
        """See L{RegistrationSource}."""
        registered = self._local.services().get(self._id)
        if registered is None:
            return None
        unmerged = self._local.unmerged_service(self._id)
        service = registered if unmerged is None else replace(registered, proxy=unmerged.proxy)
        return Registration(service, needs_defaults=unmerged is not None, node_locality=queries.sources.locality)

    def stop(self) -> None:
        """See L{RegistrationSource}."""
        self._unwatch()

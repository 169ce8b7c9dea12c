"""Where the registration of a connected proxy comes from."""

from __future__ import annotations

import typing
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.features.envoy.proxies.proxy_sources import ProxySources
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.records.catalog.services import ExposePath, Locality, NodeService


class RegisteredProxy(NamedTuple):
    """
    A proxy as it was registered.

    @ivar needs_defaults: whether C{proxy-defaults} and C{service-defaults} apply to it. They are not in C{service}.
    @ivar node_locality: applies if C{service} has none.
    @ivar check_paths: the checks that its agent sends through it; None if it is only in the catalog.
    """

    service: NodeService
    needs_defaults: bool
    node_locality: Locality | None = None
    check_paths: tuple[ExposePath, ...] | None = None


class RegistrationSource(typing.Protocol):
    """
    The source of one proxy's registration.

    @ivar missing: for the log, while there is none; empty if that is no problem.
    @ivar node: for a proxy without an agent, the name of its node in lower case; otherwise empty.
    """

    missing: str
    node: str

    def get(self, queries: Queries) -> RegisteredProxy | None:
        """Return the present registration. This is called at each update; a change of a query's result causes one."""

    def stop(self) -> None:
        """The proxy has disconnected."""


class LocalRegistration:
    """A service of this agent; see L{RegistrationSource}."""

    missing = "its proxy is not registered at this agent"
    node = ""

    def __init__(self, sources: ProxySources, id: str, changed: Callable[[], object]) -> None:
        """@param changed: called at each change of the service, and of the checks that it exposes."""
        self._id = id
        self._cancellers = [sources.local.watch(id, changed), sources.exposed_checks.watch(id, changed)]

    def get(self, queries: Queries) -> RegisteredProxy | None:
        """See L{RegistrationSource}."""
        return registered_proxy(queries.sources, self._id)

    def stop(self) -> None:
        """See L{RegistrationSource}."""
        while self._cancellers:
            self._cancellers.pop()()


def registered_proxy(sources: ProxySources, id: str) -> RegisteredProxy | None:
    """Return a service of this agent; None if there is none with this ID."""
    registered = sources.local.service(id)
    if registered is None:
        return None
    unmerged = sources.local.unmerged_service(id)
    return RegisteredProxy(
        registered if unmerged is None else replace(registered, proxy=unmerged.proxy),
        needs_defaults=unmerged is not None,
        node_locality=sources.locality,
        check_paths=sources.exposed_checks.paths(id),
    )

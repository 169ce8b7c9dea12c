"""The registration of a proxy that has no agent and connects to a server, as Consul Dataplane does."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import TYPE_CHECKING

from txconsul.errors import TooManyRequests
from txconsul.features.envoy.dataplane.leader_contact import LeaderContact
from txconsul.features.envoy.dataplane.xds_capacity import XDSCapacity
from txconsul.features.envoy.proxies.proxy_registration import RegisteredProxy
from txconsul.features.envoy.proxies.proxy_state import service_name_of
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.language.go.quote import quote
from txconsul.state.db.watches import Wait, node_services

if TYPE_CHECKING:
    from txconsul.state.store import Store


class ServerFull(TooManyRequests):
    """Its gRPC status makes a dataplane choose another server."""

    text = "this server has too many xDS streams open, please try another"


class _Admission(Enum):
    NOT_REQUESTED = auto()
    REQUESTED = auto()
    ADMITTED = auto()
    REJECTED = auto()


class CatalogRegistration:
    """
    A service in this server's catalog; see L{txconsul.features.envoy.proxies.proxy_registration.RegistrationSource}.

    Its stream counts for the server's capacity only while the proxy is registered, and the token may configure it.
    """

    def __init__(
        self,
        store: Store,
        capacity: XDSCapacity,
        contact: LeaderContact,
        node: str,
        id: str,
        changed: Callable[[], object],
    ) -> None:
        """
        @param changed: called at each change of the service, and of its admission.
        @raise ServerOutdated: the proxy must use another server.
        """
        contact.require()
        contact.subscribe(changed)
        self.missing = ""
        self.node = node.lower()
        self._store = store
        self._capacity = capacity
        self._contact = contact
        self._node = node
        self._id = id
        self._changed = changed
        self._admission = _Admission.NOT_REQUESTED
        self._is_getting = False
        self._registration = self._read_and_watch()

    def get(self, queries: Queries) -> RegisteredProxy | None:
        """
        Return the proxy's registration, or None while it is missing or this server has not admitted its stream.

        @raise ServerFull: the proxy must use another server.
        @raise ServerOutdated: this server has no recent contact with a leader.
        """
        self._contact.require()
        service = None if self._registration is None else self._registration.service
        if self._admission is _Admission.NOT_REQUESTED and service is not None:
            queries.authorizer.require("write", "service", service_name_of(service))
            self._admission, self._is_getting = _Admission.REQUESTED, True
            self._capacity.add(self)
            self._is_getting = False
        if self._admission is _Admission.REJECTED:
            raise ServerFull()
        self.missing = "" if service else f"its proxy is not in the catalog of node {quote(self._node)}"
        return self._registration if self._admission is _Admission.ADMITTED else None

    def stop(self) -> None:
        """The proxy has disconnected."""
        self._store.watches.cancel(self._wait)
        self._capacity.remove(self)
        self._contact.unsubscribe(self._changed)
        del self._wait  # it refers to this object

    def admitted(self) -> None:
        """See L{txconsul.features.envoy.dataplane.xds_capacity.ProxyStream}."""
        self._admission = _Admission.ADMITTED
        if not self._is_getting:
            self._changed()

    def rejected(self) -> None:
        """See L{txconsul.features.envoy.dataplane.xds_capacity.ProxyStream}."""
        self._admission = _Admission.REJECTED
        self._changed()

    def _read_and_watch(self) -> RegisteredProxy | None:
        self._wait: Wait = self._store.watches.wait([node_services(self._node)], self._on_node_changed)
        service = self._store.catalog.service(self._node, self._id)
        if service is None:
            return None
        node = self._store.tables.nodes.rows[self._node.lower()]
        return RegisteredProxy(service, needs_defaults=True, node_locality=node.locality)

    def _on_node_changed(self) -> None:
        before, self._registration = self._registration, self._read_and_watch()
        if self._registration is None and self._admission is not _Admission.REJECTED:
            self._capacity.remove(self)  # now, since the server's share has just become smaller
            self._admission = _Admission.NOT_REQUESTED
        if self._registration != before:
            self._changed()

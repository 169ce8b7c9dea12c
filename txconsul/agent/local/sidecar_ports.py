"""Choose the ports of sidecars whose definitions name none, and keep them across reloads and restarts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable
from typing import NamedTuple

from msgspec.structs import replace
from twisted.logger import Logger

from txconsul.agent.local.persistence import DefinitionFiles, PersistedService, SidecarPort
from txconsul.configuration.definitions.sidecar import free_port
from txconsul.connect.proxy_listeners import listeners_of
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import NodeService


class _Ports(NamedTuple):
    """All ports of a service, and the one of them that the agent has chosen, or 0."""

    all: tuple[int, ...] = ()
    automatic: int = 0


def _ports_of(service: NodeService) -> set[int]:
    return {service.port, *(one.port for one in service.ports or ()), *(one.port for one in listeners_of(service))}


class SidecarPorts:
    """
    Knows the ports of all services of an agent. An automatic port is stored with its registration; for a sidecar of a
    configuration file, it has a file of its own.
    """

    _log = Logger("txconsul.agent")

    def __init__(self, low: int, high: int, files: DefinitionFiles) -> None:
        self._low, self._high = low, high
        self._files = files
        self._by_service: dict[str, _Ports] = {}
        self._users: Counter[int] = Counter()
        #: The ports that have files of their own, by the IDs of their sidecars.
        self._stored: dict[str, int] = {}

    def restore(self, stored: Iterable[PersistedService], defined: Container[str]) -> None:
        """
        Reserve the ports from before the restart, so that no other sidecar gets one of them.

        @param defined: the IDs of the services in the configuration files.
        """
        for persisted in stored:
            if persisted.service.id not in self._by_service:
                self.put(persisted.service, persisted.automatic_port, configured=False)
        for one in self._files.sidecar_ports():
            if one.id not in defined:
                self._files.forget_sidecar_port(one.id)
                continue
            self._stored.setdefault(one.id, one.port)
            if one.id not in self._by_service:
                self._set(one.id, _Ports((one.port,), one.port))

    def put(self, service: NodeService, is_automatic: bool, configured: bool) -> None:
        """Record the ports of a service that was added or replaced."""
        earlier = self._by_service.get(service.id, _Ports()).automatic
        if earlier and not is_automatic and earlier != service.port:
            self._log_change(service.id, earlier, service.port, "its definition names another")
        self._set(service.id, _Ports((*_ports_of(service),), service.port if is_automatic else 0))
        self._store(service.id, service.port if is_automatic and configured else 0)

    def remove(self, id: str) -> None:
        """Free the ports of a service."""
        self._set(id, None)
        self._store(id, 0)

    def choose(self, sidecar: NodeService, present: int, parent: NodeService | None = None) -> int:
        """
        Return the port for a sidecar: the one that it had, unless that is in use or outside the range.

        @param present: the port with which it is registered, or 0.
        @param parent: its service, if that is about to be registered.
        @raise InvalidRequest: no port is free, and it has none that it can keep.
        """
        earlier = self._by_service.get(sidecar.id, _Ports())
        port = earlier.automatic or present
        own = _ports_of(replace(sidecar, port=0)) | (set() if parent is None else _ports_of(parent))
        if port in own or self._users[port] > earlier.all.count(port):
            reason = "another service or listener has it"
        elif not self._low <= port <= self._high:
            reason = "it is outside the range"
        else:
            return port
        try:
            new_port = free_port(self._low, self._high, own | self._users.keys())
        except InvalidRequest:
            if not earlier.automatic or port in own:
                raise
            text = "No port is free, so a sidecar keeps its port although {why}: service={id} port={port}"
            self._log.error(text, why=reason, id=sidecar.id, port=port)
            return port
        if earlier.automatic:
            self._log_change(sidecar.id, port, new_port, reason)
        return new_port

    def _log_change(self, id: str, old: int, new: int, why: str) -> None:
        text = "The automatic port of a sidecar changes, because {why}: service={id} from={old} to={new}"
        self._log.warn(text, why=why, id=id, old=old, new=new)

    def _set(self, id: str, ports: _Ports | None) -> None:
        for port in self._by_service.pop(id, _Ports()).all:
            self._users[port] -= 1
            if not self._users[port]:
                del self._users[port]
        if ports is not None:
            self._by_service[id] = ports
            self._users.update(ports.all)

    def _store(self, id: str, port: int) -> None:
        if port and self._stored.get(id) != port:
            self._stored[id] = port
            self._files.store_sidecar_port(SidecarPort(id=id, port=port))
        elif not port and self._stored.pop(id, 0):
            self._files.forget_sidecar_port(id)

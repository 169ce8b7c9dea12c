"""
Changes or refuses the writes that a server of Consul would apply differently, while the datacenter has one.

The apply functions cannot follow Consul in these cases, since the entries of earlier releases must keep their results.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.errors import InvalidRequest, Unavailable
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.txn import TxnRequest, TxnServiceOp
from txconsul.state.catalog.comparisons import same_apart_from_ports

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.schema.tables import Pair
    from txconsul.state.store import Store

#: The first version of Consul that stores named ports.
_PORTS_SINCE = (1, 22, 0)


def check_deleted_prefix(leader: LeaderContext, prefix: bytes) -> None:
    """
    Refuse to delete the keys below a prefix that ends with a zero byte, while a server runs Consul. Its index ends each
    key with that byte, so it would also delete the key that lacks the byte.

    @raise InvalidRequest: the prefix is refused.
    """
    if prefix.endswith(b"\0") and (names := [server.short_name for server in leader.consul_servers()]):
        raise InvalidRequest(
            "A prefix that ends with a zero byte cannot be deleted while servers run Consul, which would delete another"
            f" key too. Delete the keys one by one. These run Consul: {', '.join(sorted(names))}"
        )


def may_compare_all_fields(leader: LeaderContext) -> bool:
    """Return whether a write may have the mark C{compares_all_fields}: all servers of this datacenter know it."""
    return not leader.older_servers_here()


class NamedPorts:
    """
    Leaves out the changes of one request that concern only named ports, while a server runs a Consul without them.

    That server would see no change and keep the instance's index, so a later check-and-set would fail only there.
    Agents send their ports again with each comparison, so the catalog gets them when that server has gone.
    """

    def __init__(self, store: Store, leader: LeaderContext) -> None:
        self._store = store
        self._leader = leader
        #: The versions that pending proposals give to instances; None until they are needed.
        self._proposed: dict[Pair, list[NodeService]] | None = None
        #: What earlier operations of this transaction leave; None for a deletion.
        self._written: dict[Pair, NodeService | None] = {}

    def note_deletion(self, node: str, id: str) -> None:
        """Note that an operation of the transaction deletes an instance."""
        self._written[node.lower(), id.lower()] = None

    def service_to_propose(self, node: str, service: NodeService) -> NodeService:
        """
        Return the service, with its present named ports if nothing else changes and a server lacks them.

        @raise Unavailable: its present ports depend on the outcome of a pending transaction.
        """
        leader, key = self._leader, (node.lower(), service.id.lower())
        stored = self._store.tables.services.rows.get(key)
        leader.has_seen_named_ports |= bool(service.ports or (stored is not None and stored.ports))
        if leader.has_seen_named_ports and (names := self._servers_without_ports()):
            earlier = [self._written[key]] if key in self._written else [stored, *self._proposed_versions(key)]
            present = {one.ports for one in earlier if one is not None and same_apart_from_ports(service, one)}
            if len(present) > 1:
                raise Unavailable(f"Nothing was written: the named ports of {service.id} are being changed. Try again")
            if present and service.ports not in present:
                service = replace(service, ports=present.pop())
                leader.log.warn(
                    key,
                    "A service keeps its named ports in the catalog, because only they have changed, and servers run a"
                    " Consul without named ports: node={node} service={id} servers={servers}",
                    node=node,
                    id=service.id,
                    servers=",".join(names),
                )
        self._written[key] = service
        return service

    def _servers_without_ports(self) -> list[str]:
        return sorted(server.short_name for server in self._leader.consul_servers() if server.build < _PORTS_SINCE)

    def _proposed_versions(self, key: Pair) -> list[NodeService]:
        """Return all versions that are proposed for an instance, since any of these proposals may fail."""
        if self._proposed is None:
            self._proposed = {}
            for node, service in _written_services(self._leader.unapplied() or ()):
                self._proposed.setdefault((node.lower(), service.id.lower()), []).append(service)
        return self._proposed.get(key, [])


def _written_services(writes: Iterable[object]) -> Iterator[tuple[str, NodeService]]:
    for write in writes:
        match write:
            case RegisterRequest(service=NodeService() as service) | TxnServiceOp(verb="set" | "cas", service=service):
                yield write.node, service
            case TxnRequest():
                yield from _written_services(op.service for op in write.ops or ())

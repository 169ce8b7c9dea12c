"""
Corrects the virtual addresses that proxies show.

A service's address is released with its last instance, even if its proxies remain. They would go on showing it after
another service has got it. The apply functions must stay as in Consul and earlier releases, so the leader writes such
a proxy again, unchanged. Like any registration, that assigns an address to its service and lets the proxy show it.
"""

from __future__ import annotations

from collections.abc import Iterator

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from txconsul.basics.steps import Steps
from txconsul.door.long_reads import in_steps
from txconsul.door.server_context import ServerContext, Term
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.mesh.virtual_ip import ServiceVirtualIP, virtual_number
from txconsul.records.txn import TxnOp, TxnRequest, TxnServiceOp
from txconsul.state.catalog.virtual_ips import TAG
from txconsul.state.db.watches import table
from txconsul.state.schema.names import mesh_name
from txconsul.state.schema.tables import Pair

#: Seconds between a search and its writes. Most proxies are deregistered right after their service, and an address that
#: was assigned for a proxy alone is not released with it.
WAIT_SECONDS = 1.0

#: The peer from which an instance is imported, which is empty for a local one, and the instance's key.
_Instance = tuple[str, Pair]


class VirtualAddresses(StateWatcher):
    """While leading: write the proxies again that show another address than their service has."""

    name = "virtual-addresses"

    def __init__(self, server: ServerContext) -> None:
        super().__init__(server.store, server.clock)
        self._server = server
        self._job = Job("virtual_addresses", server.clock.seconds)
        #: Its job, if the last search has found anything to correct.
        self.jobs: list[Job] = []
        self._correcting: Deferred[None] | None = None
        #: The addresses that all proxies of their services were found to show, by peer and service.
        self._confirmed: dict[Pair, ServiceVirtualIP] = {}

    def stopService(self) -> object:
        """Leadership was lost, or a snapshot was restored."""
        super().stopService()
        if self._correcting is not None:
            self._correcting.cancel()
        self._correcting, self._confirmed = None, {}
        return None

    def _check(self) -> None:
        if self._correcting is not None and not self._correcting.called:
            self._check_in(WAIT_SECONDS)
            return
        self._watch_keys(table("service-virtual-ips"))
        self._correcting = self._job.track(Deferred.fromCoroutine(self._correct(self._server.term)))
        self._correcting.addErrback(self._try_again, "Cannot correct the virtual addresses of proxies")

    async def _correct(self, term: Term) -> None:
        """Write each instance by itself, so that one that has changed meanwhile does not fail the others."""
        instances = await self._server.slices.run(self._search())
        self.jobs = [self._job] if instances else []
        await deferLater(self._clock, WAIT_SECONDS)
        for peer, key in instances:
            tables = self._store.of_peer_for_reading(peer).tables
            service = tables.services.rows.get(key)
            if service is not None and self._shows_wrong_address(service):
                operation = TxnServiceOp(verb="cas", node=tables.nodes.rows[key[0]].node, service=service)
                await term.propose(Command.TXN, TxnRequest(ops=(TxnOp(service=operation),)))

    def _search(self) -> Steps[list[_Instance]]:
        """Return the instances with a wrong address. Only services whose address has changed or is missing are read."""
        found: list[_Instance] = []
        confirmed = {}
        for names in in_steps(self._mesh_services()):
            for peer, name in names:
                address, count = self._store.tables.virtual_ips.rows.get((peer, name)), len(found)
                if address is None or address is not self._confirmed.get((peer, name)):
                    found += yield from self._search_service(peer, name)
                if address is not None and len(found) == count:
                    confirmed[peer, name] = address
            yield
        self._confirmed = confirmed
        return found

    def _mesh_services(self) -> Iterator[Pair]:
        """Yield the peer and the name of each service that has a proxy or a native instance."""
        tables = self._store.tables
        for peer, catalog in {"": tables, **tables.imported}.items() if self._store.virtual_ips.enabled else ():
            yield from ((peer, str(name)) for name in [*catalog.services_by_mesh_name.names()])

    def _search_service(self, peer: str, name: str) -> Steps[list[_Instance]]:
        tables, found = self._store.of_peer_for_reading(peer).tables, []
        for keys in in_steps(tables.services_by_mesh_name.keys(name)):
            rows = tables.services.rows
            found += [(peer, key) for key in keys if key in rows and self._shows_wrong_address(rows[key])]
            yield
        return found

    def _shows_wrong_address(self, service: NodeService) -> bool:
        """Return whether an instance shows an address that is not its service's, in either of its forms."""
        name, shown = mesh_name(service), (service.tagged_addresses or {}).get(TAG)
        if not name or shown is None:
            return False
        assigned = self._store.virtual_ips.of_service(name, service.peer_name)
        return not assigned or virtual_number(assigned) != virtual_number(shown.address)

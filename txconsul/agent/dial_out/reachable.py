"""
The one rule for the addresses that an agent gives to proxies and Python callers.

An instance in a relayed datacenter gets a local port in place of its own addresses, or is left out. So callers see
ordinary instances, each with its own health and weight. The rule applies after the agent's cache, so it also covers
cached and stored responses.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import batched
from typing import Any

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from txconsul.agent.dial_out.local_ports import INSTANCES_PER_TURN, LocalPorts, NoPort
from txconsul.agent.dial_out.relayed_datacenters import RelayedDatacenters
from txconsul.agent.dial_out.targets import LinkTarget
from txconsul.basics.steps import Steps
from txconsul.door.read_responses import ReadResponse
from txconsul.metrics.jobs import NoJob
from txconsul.records.catalog.nodes import CheckServiceNode, instance_key
from txconsul.records.catalog.prepared_queries import PreparedQueryExecuteResponse
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.health import CRITICAL
from txconsul.records.operator.entrances import LOCAL_PORTS, NO_FILES, NO_ROUTE, EntranceFailure
from txconsul.state.schema.gateway_kinds import TERMINATING
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.flat_lock import FlatLock
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.throttled_log import ThrottledLog

#: So many seconds after a change, queries are ended again. That is longer than a caller's pause between two of them.
REPEAT_SECONDS = 6.0
#: For so many seconds, the doctor reports instances that were left out. Blocking queries return every ten minutes.
REPORT_SECONDS = 660.0
#: The most seconds for which L{ReachableInstances.is_relayed} blocks.
_ASK_SECONDS = 300.0


class ReachableInstances(Service):
    """Gives instances the addresses at which this agent's callers reach them."""

    jobs = NoJob("an entrance reports the instances that it leaves out")

    def __init__(self, datacenter: str, relayed: RelayedDatacenters, ports: LocalPorts, clock: IReactorTime) -> None:
        """
        Begin to follow the relayed datacenters and the local ports.

        @param datacenter: the agent's.
        """
        self._datacenter = datacenter
        self._relayed = relayed
        self._ports = ports
        self._clock = clock
        self._log = ThrottledLog(clock, "txconsul.agent")
        self._slices = TimeSlicer(clock)
        self._turns = FlatLock()
        self._blocked: dict[Deferred[Any], None] = {}
        self._repeat = Alarm(clock, self._end_blocked)
        #: By datacenter and service: when instances were last left out, and why.
        self._left_out: dict[tuple[str, str], tuple[float, EntranceFailure]] = {}
        relayed.on_change.listen(self._on_change)
        ports.on_moved.listen(self._on_change)

    def stopService(self) -> None:
        """End no more queries."""
        super().stopService()
        self._repeat.close()

    # ---- for callers ----

    async def read(
        self, request: ServiceSpecificRequest, send: Callable[[int], Deferred[ReadResponse]], index: int
    ) -> ReadResponse[Sequence[CheckServiceNode]]:
        """
        Run a blocking query for the instances of a service. It also returns when their addresses may have changed.

        @param send: sends the request with a minimum index.
        """
        datacenter = request.datacenter
        if datacenter in ("", self._datacenter) or request.peer_name:
            return await send(index)
        self._relayed.ask()
        response = await self._unless_changed(send(index)) if index else None
        if response is None:
            response = await send(0)
        if not await self._relayed.needs_ports(datacenter):
            return response
        return response.with_value(await self._with_ports(datacenter, request.service_name, response.value or ()))

    async def of_query(self, result: PreparedQueryExecuteResponse) -> PreparedQueryExecuteResponse:
        """Return the result of a prepared query, which may have failed over to another datacenter."""
        if result.peer_name or not result.nodes or not await self._relayed.needs_ports(result.datacenter):
            return result
        return replace(result, nodes=tuple(await self._with_ports(result.datacenter, result.service, result.nodes)))

    async def is_relayed(self, datacenter: str, index: int) -> ReadResponse[bool]:
        """Run a blocking query for whether a datacenter is relayed. Callers then must not use its mesh gateways."""
        if index:
            await self._unless_changed(deferLater(self._clock, _ASK_SECONDS))
        return ReadResponse(index + 1, await self._relayed.is_relayed(datacenter))

    def has_left_out(self, datacenter: str, service: str) -> bool:
        """Return whether the last response for a service lacked instances that cannot be relayed."""
        return (datacenter, service) in self._left_out

    def failures(self) -> Iterator[EntranceFailure]:
        """Yield for the doctor why instances are left out."""
        self._forget_old()
        return (failure for _, failure in self._left_out.values())

    # ---- changes ----

    async def _unless_changed(self, query: Deferred[Any]) -> Any:
        """Return the result of a query; None if the addresses may have changed first."""
        self._blocked[query] = None
        try:
            return await query
        except Exception:
            if query in self._blocked:
                raise
            return None
        finally:
            self._blocked.pop(query, None)

    def _on_change(self) -> None:
        if self.running:
            self._repeat.start(REPEAT_SECONDS)
            self._end_blocked()

    def _end_blocked(self) -> None:
        def end_each(queries: list[Deferred[Any]]) -> Steps[None]:
            for query in queries:
                if query in self._blocked:
                    del self._blocked[query]
                    query.cancel()
                    yield

        if self._blocked:
            self._slices.queue(end_each([*self._blocked]))

    # ---- ports ----

    async def _with_ports(
        self, datacenter: str, service: str, instances: Sequence[CheckServiceNode]
    ) -> list[CheckServiceNode]:
        """Return those instances that get a port, in their order. If not all do, the healthy ones come first."""
        if not self._relayed.has_servers:
            self._report(datacenter, service, len(instances), NO_ROUTE, "no server has responded since the start")
            return []
        results: dict[int, CheckServiceNode] = {}
        cause = why = ""
        by_priority = await self._slices.queue(self._by_priority(datacenter, instances))
        for positions in batched(by_priority, INSTANCES_PER_TURN, strict=False):
            async with self._turns:
                await deferLater(self._clock, 0)
                for position in positions:
                    instance = instances[position]
                    if obstacle := _obstacle(instance):
                        cause, why = NO_ROUTE, obstacle
                        continue
                    try:
                        port = await self._ports.port_of(LinkTarget(datacenter, *instance_key(instance)), len(results))
                    except NoPort as error:
                        cause, why = NO_FILES, str(error)
                    else:
                        results[position] = _at_port(instance, self._ports.address.host, port)
        self._report(datacenter, service, len(instances) - len(results), cause, why)
        return [results[position] for position in sorted(results)]

    def _by_priority(self, datacenter: str, instances: Sequence[CheckServiceNode]) -> Steps[list[int]]:
        """
        Return the positions of the healthy instances, and then those of the others. In both groups, those with a port
        come first, so that they count for the service's share before it gets more.
        """
        groups: dict[tuple[bool, bool], list[int]] = {}
        for position, instance in enumerate(instances):
            is_critical = any(check.status == CRITICAL for check in instance.checks or ())
            lacks_port = LinkTarget(datacenter, *instance_key(instance)) not in self._ports
            groups.setdefault((is_critical, lacks_port), []).append(position)
            yield
        return [position for key in sorted(groups) for position in groups[key]]

    def _report(self, datacenter: str, service: str, count: int, cause: str, why: str) -> None:
        self._left_out.pop((datacenter, service), None)
        self._forget_old()
        if count:
            error = f"callers lack {count} of the instances of {service} in {datacenter}: {why}"
            self._log.warn(datacenter, "Local ports: {error}", error=error)
            failure = EntranceFailure(entrance=LOCAL_PORTS, cause=cause, subjects=(datacenter,), error=error)
            self._left_out[datacenter, service] = self._clock.seconds(), failure

    def _forget_old(self) -> None:
        oldest_kept = self._clock.seconds() - REPORT_SECONDS
        while self._left_out and self._left_out[key := next(iter(self._left_out))][0] < oldest_kept:
            del self._left_out[key]


def _obstacle(instance: CheckServiceNode) -> str:
    """Return why no server would connect to an instance; empty if one would."""
    service = instance.service
    assert service is not None
    if not (service.connect.native or service.kind in ("connect-proxy", TERMINATING)):
        return "they are not in the mesh"
    return "" if service.port else "they have no TCP port"


def _at_port(instance: CheckServiceNode, host: str, port: int) -> CheckServiceNode:
    """Return an instance in which a local port has replaced each address that a caller might choose."""
    assert instance.node is not None and instance.service is not None
    node = replace(instance.node, address=host, tagged_addresses=None)
    service = replace(instance.service, address=host, port=port, ports=(), socket_path="", tagged_addresses=None)
    return replace(instance, node=node, service=service)

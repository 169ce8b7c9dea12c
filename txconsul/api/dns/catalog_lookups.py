"""
The catalog reads of one response, and whether the response can be cached.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable, Sequence
from ipaddress import IPv4Address, IPv6Address
from typing import Any

import msgspec
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.python.failure import Failure

from txconsul.api.dns.query_metrics import QueryMetrics
from txconsul.api.dns.settings import DNSSettings
from txconsul.api.methods.catalog import dns_lookups, query_execution, reads
from txconsul.api.methods.mesh import gateways
from txconsul.door.method_registry import Method
from txconsul.door.read_responses import ReadResponse, View
from txconsul.errors import TxconsulError, UnknownMethod, drop_frames, is_unknown_method
from txconsul.language.dns_names import ParsedName
from txconsul.language.duration import SECOND
from txconsul.language.ip_addresses import canonical_address
from txconsul.records.base import Record
from txconsul.records.catalog.dns_lookups import CatalogName, NameSuffixRequest, ReverseLookupRequest
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.prepared_queries import PreparedQueryExecuteRequest, PreparedQueryExecuteResponse
from txconsul.records.catalog.requests import DCSpecificRequest, NodeSpecificRequest, ServiceSpecificRequest
from txconsul.records.query import DEFAULT, Context, QueryOptions, QuerySource

type _Request = (
    DCSpecificRequest
    | NameSuffixRequest
    | NodeSpecificRequest
    | PreparedQueryExecuteRequest
    | ReverseLookupRequest
    | ServiceSpecificRequest
)
#: A method and its request.
Read = tuple[str, Record]
#: The instances of a service, healthy or not. They are shared, and nobody may change them.
Instances = Sequence[CheckServiceNode]

#: A read that is further behind the leader than this is counted as stale, as in Consul.
STALE_SECONDS = 5.0

#: Seconds for which a method is not called after a server did not have it. Consul logs an error for each such call.
MISSING_METHOD_SECONDS = 300.0
#: The source in the context of reads for DNS.
DNS_SOURCE = "dns"


class IDoor(typing.Protocol):
    """The part of L{Door<txconsul.door.dispatcher.Door>} that DNS uses."""

    def call(self, method: str, request: Record, context: Context) -> Any:
        """Send a request. The result is the response, or a Deferred of it."""

    def watch(self, asked: Iterable[Read], callback: Callable[[], object]) -> Callable[[], None] | None:
        """
        Call back once when the result of any of these reads may have changed, or any permission; None if changes
        cannot be watched.
        """

    def watch_token(self, token: str, callback: Callable[[], object]) -> Callable[[], None]:
        """Call back after each change of a token's permissions, also if only other servers have it."""


class MissingMethods:
    """
    The methods that servers did not have recently, because they run Consul.

    @param seconds: returns the time.
    """

    def __init__(self, seconds: Callable[[], float]) -> None:
        self._seconds = seconds
        self._noticed_at: dict[tuple[str, str], float] = {}

    def add(self, datacenter: str, method: str) -> None:
        """Record that a server of a datacenter does not have a method."""
        self._noticed_at[datacenter, method] = self._seconds()

    def is_missing(self, datacenter: str, method: str) -> bool:
        """Whether this was recorded recently."""
        noticed_at = self._noticed_at.get((datacenter, method))
        return noticed_at is not None and 0 <= self._seconds() - noticed_at < MISSING_METHOD_SECONDS


class DNSReader:
    """
    Reads the catalog as the settings say.

    @ivar options: of all reads; C{context} has their token.
    """

    def __init__(self, door: IDoor, settings: DNSSettings, metrics: QueryMetrics, seconds: Callable[[], float]) -> None:
        """
        @param seconds: returns the time.
        """
        self.door = door
        self.settings = settings
        self.options = _read_options(settings)
        self.context = Context(source=DNS_SOURCE)
        self.missing = MissingMethods(seconds)
        self.metrics = metrics

    def read[Request: _Request, Value](
        self, method: Method[Request, ReadResponse[Value]], request: Request
    ) -> ReadResponse[Value] | Deferred[ReadResponse[Value]]:
        """
        Read. If the response is too far behind the leader, read again there.

        @return: the response if it is of this agent's present state or cache; else a Deferred.
        @raise TxconsulError: see L{ICaller}.
        """
        result = self.door.call(method.name, request, self.context)
        if type(result) is Deferred:
            return result.addCallback(self._check_age, method, request)
        return self._check_age(result, method, request)

    def _check_age[Value, Request: _Request](
        self, response: ReadResponse[Value], method: Method[Request, ReadResponse[Value]], request: Request
    ) -> ReadResponse[Value] | Deferred[ReadResponse[Value]]:
        if response.last_contact > self.settings.max_stale and self.settings.allow_stale:
            request = msgspec.structs.replace(request, options=QueryOptions(filter=request.options.filter))
            return maybeDeferred(self.door.call, method.name, request, self.context)
        if response.last_contact > STALE_SECONDS:
            self.metrics.stale.add()
        return response

    def instances_request(self, lookup: ParsedName) -> ServiceSpecificRequest:
        """
        The request for the instances of a service; with C{only_passing}, for those with passing checks only.

        @param lookup: its kind is C{service}, C{connect} for mesh-capable instances, or C{ingress} or
            C{api-gateway} for its gateways.
        """
        return ServiceSpecificRequest(
            datacenter=lookup.datacenter or self.settings.datacenter,
            options=self.options,
            peer_name=lookup.peer if lookup.kind == "service" else "",
            service_name=lookup.name,
            service_tags=(lookup.tag,) if lookup.tag else (),
            must_be_passing=self.settings.only_passing,
            connect=lookup.kind == "connect",
            ingress=lookup.kind in ("ingress", "api-gateway"),
            service_kind=lookup.kind if lookup.kind == "api-gateway" else "",
        )


class Lookups:
    """
    The reads for one response.

    @ivar client_address: the address of the client, or of the subnet for which a resolver asks.
    @ivar reads: the reads so far, for L{IDoor.watch}.
    @ivar is_cacheable: whether the response stays valid until the result of one of C{reads} changes. It does not if a
        read failed, another DNS server was asked, or the changes cannot be watched.
    @ivar is_random: whether records were shuffled or chosen at random, so that another response may differ.
    @ivar view: of the result that was returned last, if it has one.
    """

    def __init__(
        self,
        reader: DNSReader,
        client_address: str,
        known: tuple[ParsedName, Instances | Failure, View | None] | None = None,
    ) -> None:
        """@param known: a lookup of instances that the caller has made already, its result, and the result's view."""
        self._reader = reader
        self._settings = reader.settings
        self._known = known
        self.client_address = client_address
        self.reads: list[Read] = []
        self.is_cacheable = True
        self.is_random = False
        self.view: View | None = None

    def count_failure(self, error: TxconsulError) -> None:
        """Count that the query has failed."""
        self._reader.metrics.count_failure(error, has_own_token=not self._reader.context.token)

    async def _read[Request: _Request, Value](
        self,
        method: Method[Request, ReadResponse[Value]],
        request: Request,
        expression: str = "",
        *,
        has_max_age: bool = True,
    ) -> Value:
        """
        The value of a read.

        @param expression: a filter. Such a read is not cached, since the agent would keep a blocking query for each.
        @param has_max_age: whether C{cache_max_age} applies.
        @raise TxconsulError: see L{ICaller}.
        """
        is_cacheable, self.is_cacheable = self.is_cacheable and request.datacenter == self._settings.datacenter, False
        stale = self._settings.allow_stale
        options = QueryOptions(allow_stale=stale, filter=expression) if expression else self._reader.options
        if not has_max_age:
            options = msgspec.structs.replace(options, max_age=0)
        request = msgspec.structs.replace(request, options=options)
        self.reads.append((method.name, request))
        response = self._reader.read(method, request)
        if isinstance(response, Deferred):
            response = await response
        else:
            self.is_cacheable = is_cacheable  # stays False if a read fails
        self.view = response.view
        return response.value

    async def _read_extension[Request: _Request](
        self, method: Method[Request, ReadResponse[CatalogName | None]], request: Request
    ) -> CatalogName | None:
        """
        L{_read} for a method that Consul does not have.

        @raise UnknownMethod: a server does not have it.
        """
        if not self._reader.missing.is_missing(request.datacenter, method.name):
            try:
                return await self._read(method, request)
            except TxconsulError as error:
                if not is_unknown_method(error, method.name):
                    raise
                self._reader.missing.add(request.datacenter, method.name)
        self.is_cacheable = False
        raise UnknownMethod(method.name)

    async def instances(self, lookup: ParsedName) -> Instances:
        """The instances of a service; see L{DNSReader.instances_request}."""
        if self._known is None or lookup != self._known[0]:
            return await self._read(reads.health_service_nodes, self._reader.instances_request(lookup))
        _, result, self.view = self._known
        if isinstance(result, Failure):
            self.is_cacheable = False
            drop_frames(result)
            result.raiseException()
        return result

    async def query(self, name: str, datacenter: str) -> PreparedQueryExecuteResponse:
        """
        Execute a prepared query.

        @raise NotFound: there is no such query.
        """
        settings = self._settings
        request = PreparedQueryExecuteRequest(
            agent=QuerySource(datacenter=settings.datacenter, node=settings.node_name),
            datacenter=datacenter,
            query_id_or_name=name,
            source=QuerySource(ip=self.client_address),
        )
        response: PreparedQueryExecuteResponse = await self._read(query_execution.execute, request)
        if response.failovers or not response.nodes:
            self.is_cacheable = False  # neither the list of datacenters nor their instances can be watched
        return response

    async def node(self, name: str, datacenter: str, peer: str) -> Node | None:
        """
        A node by its name or a prefix of its ID.

        @param peer: the cluster peer from which it was imported; may be empty.
        """
        request = NodeSpecificRequest(datacenter=datacenter, node=name, peer_name=peer)
        node_services = await self._read(reads.node_services, request)
        node: Node | None = node_services[0] if node_services else None
        if node is None or node.node.lower() != name:
            self.is_cacheable = False  # a new node could have an ID with this prefix
        return node

    async def virtual_address(self, service: str, peer: str, datacenter: str) -> str:
        """
        The virtual address of a service; empty if it has none.

        @param peer: the cluster peer from which the service was imported; may be empty.
        """
        request = ServiceSpecificRequest(datacenter=datacenter, service_name=service, peer_name=peer)
        # Another service may get a released address at once, so it must be fetched again soon.
        return await self._read(gateways.virtual_ip_for_service, request, has_max_age=False)

    async def has_datacenter(self, name: str) -> bool:
        """Whether a datacenter is known."""
        if name == self._settings.datacenter:
            return True
        self.is_cacheable = False
        names = self._reader.door.call(reads.datacenters.name, DCSpecificRequest(), self._reader.context)
        return name in (await names if isinstance(names, Deferred) else names)

    async def has_names_below(self, lookup: ParsedName, datacenter: str) -> bool:
        """
        Whether the name of a node or prepared query ends with a dot and this name; False if the servers cannot tell.

        @param lookup: its kind is C{node} or C{query}.
        """
        request = NameSuffixRequest(datacenter=datacenter, kind=lookup.kind, suffix=lookup.name, peer_name=lookup.peer)
        try:
            return await self._read_extension(dns_lookups.name_with_suffix, request) is not None
        except UnknownMethod:
            return False

    async def name_of(self, address: IPv4Address | IPv6Address) -> CatalogName | None:
        """Return the name of this datacenter's node with an address, else of a service with that address, else None."""
        datacenter, string = self._settings.datacenter, canonical_address(str(address))
        try:
            return await self._read_extension(
                dns_lookups.reverse_lookup, ReverseLookupRequest(datacenter=datacenter, address=string)
            )
        except UnknownMethod:
            pass
        # With Consul's methods, the server searches the whole catalog, but returns only what has this address.
        request = DCSpecificRequest(datacenter=datacenter)
        for node in await self._read(reads.nodes, request, _node_filter(string)):
            if canonical_address(node.address) == string:
                return CatalogName(kind="node", name=node.node)
        request = ServiceSpecificRequest(datacenter=datacenter, service_address=string)
        instances = await self._read(reads.service_nodes, request, f'ServiceAddress == "{string}"')
        return CatalogName(kind="service", name=instances[0].service_name) if instances else None


def _node_filter(address: str) -> str:
    """A filter for the nodes with an address. For IPv6, it allows for other spellings, and so selects a few more."""
    if ":" not in address:
        return f'Address == "{address}" or Address == "::ffff:{address}"'
    groups = "[0:]*".join([group for group in address.split(":") if group not in ("", "0")])
    return f'Address matches "(?i)^[0:]*{groups}[0:]*$"'


def _read_options(settings: DNSSettings) -> QueryOptions:
    if not (settings.allow_stale or settings.use_cache):
        return DEFAULT
    return QueryOptions(
        allow_stale=settings.allow_stale,
        use_cache=settings.use_cache,
        max_age=int(settings.cache_max_age * SECOND) if settings.use_cache else 0,
    )

"""
The responses of the agent cache that outlast a restart: which ones, when they are written, and when they may be used.

Rule 1: the roots are stored, what registered services and callers have read, and the last answers for DNS.
Rule 2: instances are written later. Everything else can deny, so it is written before it is applied.
Rule 3: a response that is older than a stored one counts only if it is from the leader. So do the first
    intentions after a restart that has lost the stored ones, as on a full disk.
Rule 4: a new response also deletes the older ones that other tokens got for the same request.

L{KeptKeys} decides which responses with keys are stored, and writes them. They are loaded and deleted like the others.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import inf

from msgspec.structs import replace
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from txconsul.agent.stored import response_format
from txconsul.agent.stored.item_records import StoredItem
from txconsul.agent.stored.items import StoredItems, secret_hash
from txconsul.agent.stored.kept_keys import KEY_METHODS, KEYS, KeptKeys
from txconsul.agent.stored.owners import ItemOwners
from txconsul.agent.stored.response_format import index_of, item_key, method_of, value_of
from txconsul.agent.stored.response_owners import ResponseKey, ResponseOwners
from txconsul.agent.stored.response_versions import ResponseVersions
from txconsul.agent.stored.unconfirmed import TRY_SECONDS
from txconsul.api.methods import ui
from txconsul.api.methods.catalog import query_execution, reads
from txconsul.api.methods.mesh import federation, gateways, intentions
from txconsul.door.read_responses import ReadResponse
from txconsul.records.catalog.nodes import instance_key
from txconsul.records.catalog.prepared_queries import PreparedQueryExecuteResponse
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.mesh.intentions import IntentionQueryRequest
from txconsul.records.peering import Peering
from txconsul.records.query import ReadRequest
from txconsul.system.scheduling.time_slices import FairQueue, TimeSlicer
from txconsul.system.throttled_log import ThrottledLog

#: The most responses for DNS. Beyond that, the one that was requested longest ago is deleted.
DNS_RESPONSES_MAX = 1000
#: The most responses for a native service or a caller, which do not declare their upstreams. Each of these takes two.
#: Further ones are only cached.
NATIVE_RESPONSES_MAX = 210

#: The kinds of items: for the mesh, and for DNS.
MESH, DNS = "response", "dns"
_KINDS = (MESH, DNS, KEYS)
#: The methods that return instances or datacenters, which change often and deny nothing.
_INSTANCES = frozenset(
    method.name
    for method in (
        reads.health_service_nodes,
        reads.service_nodes,
        reads.node_services,
        query_execution.execute,
        federation.mesh_gateways,
        gateways.virtual_ip_for_service,
        ui.service_dump,
        reads.datacenters,
    )
)


class StoredResponses:
    """
    Stores responses of the agent cache in the data directory, and loads them when no server responds.

    @ivar keys: the responses to reads of keys.
    @ivar on_dropped: called with a response's key when the agent must stop using that stored response.
    @ivar has_expired: returns whether a token is known to have expired.
    @ivar lacks_token: returns whether a token's own stored item is missing although it should exist. The token's expiry
        is then unknown.
    """

    def __init__(
        self,
        items: StoredItems,
        services: ItemOwners,
        datacenter: str,
        clock: IReactorTime,
        uses_dns: bool,
        *,
        has_expired: Callable[[str], bool],
        lacks_token: Callable[[str], bool],
        keeps_keys: bool = True,
    ) -> None:
        """
        Subscribe to the changes of the stored items, and index the stored responses once they are loaded.

        @param uses_dns: whether DNS uses the cache at the start. If not, the responses stored for DNS are deleted.
        @param keeps_keys: whether reads of keys are stored.
        """
        self.keys = KeptKeys(items, services.callers, clock, is_enabled=keeps_keys)
        self.on_dropped: Callable[[ResponseKey], object] = lambda key: None
        self.has_expired = has_expired
        self.lacks_token = lacks_token
        self._items = items
        self._services = services
        self._datacenter = datacenter
        self._clock = clock
        self._log = ThrottledLog(clock, "txconsul.cache")
        self._slices = TimeSlicer(clock)
        #: A gateway loads thousands of short responses. With one in each turn, a busy agent would need a minute.
        self._loads = FairQueue(clock)
        self._owners = ResponseOwners()
        #: The keys of the items for DNS, in the order of their last request; and the responses that DNS has requested.
        self._dns_items: dict[str, None] = {}
        self._for_dns: set[ResponseKey] = set()
        self._versions = ResponseVersions()
        #: The responses that are used although no server has confirmed them, by the keys of their items.
        self._in_use: dict[str, ResponseKey] = {}
        #: Those of them that had to be dropped.
        self._dropped: set[ResponseKey] = set()
        #: By datacenter: since when its servers have been tried without a response.
        self._trying_since: dict[str, float] = {}
        #: When the servers of this datacenter were last tried in vain for a token.
        self._tried_at = -inf
        for kind in _KINDS:
            items.on_dropped(kind, self._on_item_dropped)
        items.listen_for_removals(self._on_services_removed)
        items.when_loaded().addCallback(lambda _: self._on_loaded(uses_dns))

    def _on_loaded(self, uses_dns: bool) -> None:
        """
        Index the versions of the mesh's responses, except those with instances. Order the responses for DNS by age, or
        delete them if DNS uses no cache.
        """
        for item in self._items.items(MESH):
            if method_of(item.key) not in _INSTANCES:
                self._versions.add(item.key, item.data)
        for item in sorted(self._items.items(DNS), key=self._items.age, reverse=True):
            if uses_dns:
                self._dns_items[item.key] = None
            else:
                self._items.delete(DNS, item.key)

    # ---- which responses are stored ----

    def add_owner(self, service_id: str, key: ResponseKey) -> bool:
        """
        Record that the local service C{service_id} needs the cached response C{key}, so that the response is kept on
        disk while the service is registered.

        @return: True if this need is new and the response is not on disk yet. The caller must then fetch the response
            again, so that it gets stored.
        """
        if service_id in self._owners.of(key) or not self._services.is_owner(service_id):
            return False
        for lost in self._owners.add(service_id, key):
            self._set_owners(lost, without=service_id)
        return not self._set_owners(key)

    def remove_owner(self, service_id: str, method: str, request: bytes) -> None:
        """Delete the responses to a request that a local service no longer sends, unless other services need them."""
        for lost in self._owners.discard(service_id, method, request):
            self._set_owners(lost, without=service_id)

    def is_for_dns(self, key: ResponseKey) -> bool:
        """Return whether a DNS query has needed the cached response C{key}."""
        return key in self._for_dns

    def add_dns_request(self, key: ResponseKey) -> bool:
        """
        Record that a DNS query needs the cached response C{key}, so that the response is stored on disk when it next
        arrives.

        @return: True if DNS did not need the response before. The caller must then fetch the response again.
        """
        is_new = key not in self._for_dns
        self._for_dns.add(key)
        if (name := item_key(key)) in self._dns_items:
            self._dns_items[name] = self._dns_items.pop(name)
        return is_new

    def add_authorization(self, key: ResponseKey, request: IntentionQueryRequest) -> bool:
        """
        Record that local services need the intentions that C{request} asks for, to authorize connections. Those
        intentions and the request's token are then kept on disk.

        @param key: the cache key of the response to C{request}.
        @return: True if the intentions are not on disk yet. The caller must then fetch them again.
        """
        assert request.match is not None and request.match.entries
        is_needed = False
        for service_id in sorted(self._services.of_name(request.match.entries[0].name)):
            self._services.add_token(service_id, key[2])
            is_needed |= self.add_owner(service_id, key)
        return is_needed

    def add_upstream(self, key: ResponseKey) -> bool:
        """
        Record that the native services with the token of C{key} need this response, such as an upstream's instances.

        @return: True if it is not on disk yet. The caller must then fetch it again.
        """
        is_needed = False
        for service_id in sorted(self._services.natives_of_token(key[2]) - self._owners.of(key)):
            is_needed |= self.add_limited(service_id, key)
        return is_needed

    def add_limited(self, owner: str, key: ResponseKey) -> bool:
        """Call L{add_owner} for a native service or a caller, unless it has L{NATIVE_RESPONSES_MAX} responses."""
        if self._owners.count(owner, key[2]) < NATIVE_RESPONSES_MAX:
            return self.add_owner(owner, key)
        if owner not in self._owners.of(key):
            text = "A program in the mesh needs more than {limit} responses. The others are not stored for an outage"
            self._log.warn("responses", text, limit=NATIVE_RESPONSES_MAX)
        return False

    def _set_owners(self, key: ResponseKey, without: str = "") -> bool:
        """Update the owners of an item, and return whether it exists."""
        name = item_key(key)
        item = self._items.get(MESH, name)
        if item is None or item.owners:  # the root certificates have no owners
            if owners := self._owners_of(key, item) - {without}:
                self._items.set_owners(MESH, name, owners)
            else:
                self._versions.discard(name)
                self._items.delete(MESH, name)
        return item is not None

    def _owners_of(self, key: ResponseKey, item: StoredItem | None) -> set[str]:
        """
        Return the services that need a response. Owners from an earlier run count too: their Envoys may not have
        connected yet.
        """
        owners = {*self._owners.of(key), *(item.owners if item else ())}
        return set(filter(self._services.is_owner, owners))

    def _on_services_removed(self) -> None:
        self._owners.keep_only(self._services.is_owner)
        self._versions.keep_only(lambda name: self._items.get(MESH, name) is not None)

    # ---- writing ----

    def is_behind(self, key: ResponseKey, index: int, is_first: bool) -> bool:
        """
        Return whether a new response with the Raft index C{index} may be older than a response to the same request that
        is stored on disk.

        This happens if the responding server lags, or if a snapshot was restored. An older response could allow what
        the stored response denies.

        @param is_first: whether this is the first response to this request in the agent's cache.
        """
        if key[0] in _INSTANCES:
            return False
        if key[0] in KEY_METHODS:
            return self.keys.is_behind(key, index)
        if highest := self._versions.highest_index(item_key(key)):
            return index < highest
        # At the first response, no service may be recorded yet as needing it.
        return key[0] == intentions.match.name and self._items.had_files and (is_first or bool(self._owners.of(key)))

    def store(
        self, key: ResponseKey, request: ReadRequest, response: ReadResponse[object], before: object, is_roots: bool
    ) -> Deferred[None] | None:
        """
        Store a server's response on disk if a local service or DNS needs it, or if it has the service mesh's root
        certificates.

        @param before: the response that a server last sent to the same request, if the agent still has it in memory.
        @param is_roots: whether the response has the service mesh's root certificates.
        @return: a Deferred that must fire before the agent uses the response, or None if the agent need not wait.
        """
        self._items.note_contact()
        self._trying_since.pop(request.datacenter or self._datacenter, None)
        self._dropped.discard(key)
        name = item_key(key)
        self._in_use.pop(name, None)
        if key[0] in KEY_METHODS:
            return Deferred.fromCoroutine(self.keys.store(key, request, response))
        owners = self._owners_of(key, self._items.get(MESH, name))
        kinds = [MESH] if owners or is_roots else []
        if name in self._dns_items or (key in self._for_dns and _has_answer(response.value)):
            kinds.append(DNS)
            self._add_dns_item(name)
        if isinstance(before, ReadResponse) and _is_unchanged(before, response):
            kinds = [kind for kind in kinds if not self._items.confirm(kind, name)]
        if not kinds:
            return None
        owners_by_kind = {kind: owners if kind == MESH and not is_roots else set() for kind in kinds}
        encode = partial(response_format.encode_response, key[0], request, response)
        if key[0] in _INSTANCES and not _may_be_revocation(before, response):
            for kind, owner_ids in owners_by_kind.items():
                self._items.put_later(kind, name, encode, owner_ids)
            return None
        return self._slices.run(encode()).addCallback(self._put, name, owners_by_kind)

    def _put(self, data: bytes, name: str, owners: dict[str, set[str]]) -> Deferred[None]:
        changes = []
        if MESH in owners and method_of(name) not in _INSTANCES:
            changes = [self._items.delete(MESH, other) for other in self._versions.replace(name, data)]
            old = self._items.get(MESH, name)
            if old is not None and value_of(old.data) == value_of(data) and index_of(old.data) <= index_of(data):
                data = old.data  # the index of most reads grows with each change of any config entry
        return _when_all([*changes, *[self._items.put(kind, name, data, ids) for kind, ids in owners.items()]])

    def _add_dns_item(self, name: str) -> None:
        self._dns_items.setdefault(name)
        if len(self._dns_items) > DNS_RESPONSES_MAX:
            oldest = next(iter(self._dns_items))
            del self._dns_items[oldest]
            self._items.delete(DNS, oldest)

    def delete(self, key: ResponseKey, request: ReadRequest, is_token_unknown: bool) -> Deferred[None]:
        """
        Delete the stored response C{key} from disk, because a server has now refused its request.

        The agent must not act on the refusal before the returned Deferred fires.

        @param is_token_unknown: whether the server has not found the request's ACL token. If it is a server of this
            datacenter, all responses for the token are deleted. Another datacenter may not have replicated it yet.
        """
        self._dropped.discard(key)
        is_token_gone = is_token_unknown and request.datacenter in ("", self._datacenter)
        return self.delete_token(key[2]) if is_token_gone and key[2] else self._delete([item_key(key)])

    def delete_token(self, secret: str) -> Deferred[None]:
        """Delete all responses for a token that a server has refused, and end its callers."""
        if not secret:  # the roots have no token
            return self._delete([])
        self._services.callers.remove_token(secret)
        end = f" {secret_hash(secret)}"
        return self._delete([name for kind in _KINDS for name in self._items.keys(kind) if name.endswith(end)])

    def _delete(self, names: list[str]) -> Deferred[None]:
        for name in names:
            self._dns_items.pop(name, None)
            self._versions.discard(name)
        return _when_all([self._items.delete(kind, name) for name in names for kind in _KINDS])

    def on_failure(self, key: ResponseKey) -> bool:
        """
        Mark the stored response C{key} as outdated, because an attempt to fetch a newer response from the servers has
        failed.

        @return: True if the agent must stop serving the stored response, because it was dropped while in use.
        """
        self._set_outdated(item_key(key))
        return key in self._dropped

    def on_fetched_once(self, key: ResponseKey) -> None:
        """
        Mark the stored response C{key} as outdated, because the agent has fetched it only once and will not follow its
        changes.

        Do nothing if a local service needs the response.
        """
        # The proxy of a local service repeats its request, which keeps the response current.
        if not self._owners.of(key):
            self._set_outdated(item_key(key))

    def on_added(self, key: ResponseKey) -> None:
        """Record that the agent cache fetches the changes of a response from now on."""
        if key[0] in KEY_METHODS:
            self.keys.follow(key)

    def on_removed(self, key: ResponseKey) -> None:
        """
        Mark a stored response as outdated and unused, because the agent cache no longer fetches its changes from the
        servers.
        """
        name = item_key(key)
        if key[0] in KEY_METHODS:
            self.keys.unfollow(key)
        self._for_dns.discard(key)
        self._in_use.pop(name, None)
        self._set_outdated(name)
        for kind in _KINDS:
            self._items.set_in_use(kind, name, False)

    def _set_outdated(self, name: str) -> None:
        for kind in _KINDS:
            self._items.set_outdated(kind, name)

    # ---- reading ----

    def has(self, key: ResponseKey) -> bool:
        """
        Return whether the response C{key} is stored on disk and may be used. It may not be used if its ACL token is
        known to be invalid.
        """
        item = self._find(item_key(key)) if len(self._items) else None
        if item is None or (item.kind != MESH and self.lacks_token(key[2])):
            return False
        return not self.has_expired(key[2])

    def on_servers_tried(self) -> None:
        """
        Record that no server has responded in time when the agent tried to resolve an ACL token.

        For a short time afterwards, L{load} returns stored responses at once, so that requests do not wait for the
        servers twice.
        """
        self._tried_at = self._clock.seconds()

    async def load(self, key: ResponseKey, request: ReadRequest) -> tuple[ReadResponse[object], float] | None:
        """
        Give the servers time to respond to C{request}, and then return the response that is stored on disk, with its
        age in seconds.

        The wait lasts at most C{TRY_SECONDS}, and is shared: later requests in the same outage do not wait again.
        Return None if no usable response is stored.
        """
        now, name = self._clock.seconds(), item_key(key)
        first_try_at = now if self._items.has_contact else self._items.started_at
        datacenter = request.datacenter or self._datacenter
        trying_since = self._trying_since.setdefault(datacenter, first_try_at)
        if datacenter == self._datacenter and now < self._tried_at + TRY_SECONDS:
            trying_since = self._trying_since[datacenter] = min(trying_since, now - TRY_SECONDS)
        await deferLater(self._clock, max(0.0, trying_since + TRY_SECONDS - now))
        turn: Deferred[None] = Deferred()
        self._loads.run_later(None, turn.callback, None)
        await turn
        if (item := self._find(name)) is None:
            return None
        try:
            response = await self._slices.run(response_format.decode_response(key[0], request, item.data))
        except BadMessage as error:
            self._items.drop_damaged(item.kind, name, error)
            return None
        if self._find(name) is not item or self.has_expired(key[2]):
            return None
        self._in_use[name] = key
        self._items.set_in_use(item.kind, name, True)
        return response, self._items.age(item)

    def _find(self, name: str) -> StoredItem | None:
        if method_of(name) in KEY_METHODS:
            return self._items.get(KEYS, name)
        return self._items.get(MESH, name) or self._items.get(DNS, name)

    def _on_item_dropped(self, item: StoredItem) -> None:
        if item.kind == DNS and not self._items.has(DNS, item.key):  # a newer version may wait to be written
            self._dns_items.pop(item.key, None)
        else:
            self._versions.discard(item.key)
        if (key := self._in_use.pop(item.key, None)) is not None:
            self._dropped.add(key)
            self.on_dropped(key)


def _has_answer(value: object) -> bool:
    """Return whether a response has a result. Names that do not exist are not stored: they would displace others."""
    return bool(getattr(value, "nodes", value))


def _is_unchanged(before: ReadResponse[object], response: ReadResponse[object]) -> bool:
    old, new = before.value, response.value
    if isinstance(old, PreparedQueryExecuteResponse) and isinstance(new, PreparedQueryExecuteResponse):
        return _without_order(old) == _without_order(new)
    if (before.index, before.hidden) != (response.index, response.hidden):
        return False
    if isinstance(old, list) and isinstance(new, list) and new and isinstance(new[0], Peering):
        return [*map(_without_status, old)] == [*map(_without_status, new)]
    return old is new or old == new


def _without_order(result: PreparedQueryExecuteResponse) -> object:
    """Return a query's result in a comparable form. Each execution of a prepared query shuffles its instances."""
    nodes = {instance_key(node): node for node in result.nodes or ()}
    return nodes, replace(result, nodes=(), index=0, last_contact=0, known_leader=False)


def _without_status(peering: Peering) -> Peering:
    """Return a peering without the status of its stream, which changes with each heartbeat."""
    return replace(peering, stream_status=Peering().stream_status)


def _may_be_revocation(before: object, response: ReadResponse[object]) -> bool:
    """
    Return whether a token may have lost the permission to read instances. The anonymous token only sees that no
    instance is left.
    """
    if not isinstance(before, ReadResponse):
        return response.hidden or not _has_answer(response.value)
    return (response.hidden and not before.hidden) or (_has_answer(before.value) and not _has_answer(response.value))


def _when_all(changes: list[Deferred[None]]) -> Deferred[None]:
    return DeferredList(changes, consumeErrors=True).addCallback(lambda _: None)

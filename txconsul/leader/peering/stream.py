"""
One stream between two peered clusters, at either end. This side subscribes to the peer's resources and stores them; it
sends the resources that the peer has subscribed to, now and whenever they change.

Nothing accumulates for a slow peer: changes are only recorded, and the resource is read from the state when it can be
sent.

Source: Consul's documentation of cluster peering, and the messages of its servers.
"""

from __future__ import annotations

import typing
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger

from txconsul.errors import BadRequest, CallTimedOut, InvalidRequest, TxconsulError, error_text
from txconsul.leader.peering import exports as peer_exports
from txconsul.leader.peering import imports as peer_imports
from txconsul.leader.peering.exports import ALL_SERVICES, THE_ADDRESSES, THE_BUNDLE, ExportedResource, resources_of
from txconsul.leader.peering.refusals import Refusals
from txconsul.metrics.jobs import Job
from txconsul.records.base import Record
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.peer_stream import ADDRESSES, BUNDLE, KINDS, SERVICE, SERVICES, decode, encode
from txconsul.records.command import Command
from txconsul.records.peer_stream import (
    UPSERT,
    ExportedInstances,
    ExportedServiceList,
    Heartbeat,
    PeeringServerAddresses,
    RefusalReason,
    ReplicationMessage,
    ReplicationRequest,
    ReplicationResponse,
    Terminated,
    TypedMessage,
)
from txconsul.records.peering import (
    Peering,
    PeeringTerminateByIDRequest,
    PeeringTrustBundle,
    PeeringTrustBundleWriteRequest,
    PeeringWriteRequest,
    StreamStatus,
)
from txconsul.state.db.watches import Wait
from txconsul.state.schema.chain_summaries import has_chain_entries
from txconsul.state.store import Store
from txconsul.system.scheduling.alarm import Alarm

#: Consul's values in seconds: between two heartbeats, and without any message before the stream ends.
HEARTBEAT_SECONDS = 15.0
SILENCE_SECONDS = 120.0
#: How long the peer may take, in seconds, to close a terminated stream.
PARTING_SECONDS = 5.0
#: Seconds after which a stream counts as usable without a trust bundle. A Consul cluster without a mesh sends none.
BUNDLE_SECONDS = 10.0
#: The size limit of a message, as in Consul's servers: a service with about ten thousand instances.
MESSAGE_BYTES_MAX = 8 << 20
#: gRPC status codes for refused resources.
_INVALID_ARGUMENT, _INTERNAL = 3, 13

_HEARTBEAT = encode(ReplicationMessage(heartbeat=Heartbeat()))
_TERMINATED = encode(ReplicationMessage(terminated=Terminated()))


class StreamTransport(typing.Protocol):
    """The gRPC call; see L{txconsul.net.grpc.server.ServerCall} and L{txconsul.net.grpc.client.SingleCall}."""

    def wake(self) -> None:
        """There are messages to send."""

    def end(self) -> None:
        """This side has sent everything."""

    def fail(self, error: BaseException) -> None:
        """End the call with an error."""


class PeerStatus:
    """
    The state of a peering across its streams.

    @ivar exchange: the present stream.
    @ivar received: the number of messages from the peer.
    @ivar error: why the last stream failed; empty if it ended normally.
    @ivar job: each message from the peer is a success.
    """

    def __init__(self, job: Job) -> None:
        self.job = job
        self.exchange: PeerStream | None = None
        self.received = 0
        self.error = ""
        self.status = StreamStatus()


class PeerStream:
    message_bytes_max = MESSAGE_BYTES_MAX
    _log = Logger("txconsul.leader")

    def __init__(
        self,
        peering: Peering,
        link: PeerStatus,
        transport: StreamTransport,
        store: Store,
        datacenter: str,
        apply: Callable[[Command, Record], Awaitable[object]],
        wall: Callable[[], bytes],
        clock: IReactorTime,
    ) -> None:
        """
        @param apply: replicates a change of the state.
        @param wall: the time of day, as Go's 15 bytes.
        """
        self._peering = peering
        self._link = link
        self._transport = transport
        self._store = store
        self._datacenter = datacenter
        self._apply = apply
        self._wall = wall
        self._clock = clock
        self._queue: deque[bytes] = deque()
        self._subscribed: set[str] = set()
        #: Resources to send, in order.
        self._due: dict[ExportedResource, None] = {}
        self._waits: dict[ExportedResource, Wait] = {}
        self._sent: dict[ExportedResource, Record] = {}
        self._nonce = 0
        self.refusals = Refusals(Job("peering_updates", clock.seconds, peering.name))
        self._is_over = False
        self._close_timer: IDelayedCall | None = None
        self._opened_at = self._received_at = clock.seconds()
        self._has_received = False
        self._heartbeat_alarm = Alarm(clock, self._heartbeat)
        self._heartbeat_alarm.start(HEARTBEAT_SECONDS)
        link.exchange = self
        kinds = [SERVICE, SERVICES, BUNDLE, *([ADDRESSES] if peering.dials else ())]
        for kind in kinds:
            request = ReplicationRequest(resource_url=kind, peer_id=peering.peer_id)
            self._queue.append(encode(ReplicationMessage(request=request)))

    # ---- the stream ----

    @property
    def is_usable(self) -> bool:
        """Whether the peer has accepted the stream, and its trust bundle is stored."""
        has_bundle = self._store.peerings.trust_bundle(self._peering.name) is not None
        return self._has_received and (has_bundle or self._clock.seconds() - self._opened_at > BUNDLE_SECONDS)

    def send_first(self, message: bytes) -> None:
        """Queue a message before all others."""
        self._queue.appendleft(message)

    def give_up(self, error: TxconsulError) -> None:
        """End this stream, because another server or stream takes over."""
        self._is_over = True
        self._transport.fail(error)

    def terminate(self) -> None:
        """The peering was deleted here: inform the peer."""
        if not self._is_over:
            self._queue.append(_TERMINATED)
            self._terminate_stream()
            self._transport.wake()

    def _terminate_stream(self) -> None:
        """Stop sending and accepting resources. The dialing side closes the stream after the peer has been informed."""
        self._is_over = True
        self._due.clear()
        if self._peering.dials:
            self._transport.end()
        else:
            self._close_timer = self._clock.callLater(PARTING_SECONDS, self._transport.end)

    def finished(self) -> None:
        """The peer has sent everything."""
        if self._is_over:
            self._transport.end()
        else:
            self._transport.fail(BadRequest("stream ended unexpectedly"))

    def stop(self) -> None:
        """The stream is closed."""
        self._heartbeat_alarm.close()
        if self._close_timer is not None and self._close_timer.active():
            self._close_timer.cancel()
        for wait in self._waits.values():
            self._store.watches.cancel(wait)
        self._waits.clear()
        if self._link.exchange is self:
            self._link.exchange = None
            if not self._is_over:
                self._link.error = self._link.error or "stream ended unexpectedly"
                self._link.job.failed(self._link.error, lasting=True)
        self._is_over = True

    def _heartbeat(self) -> None:
        self._heartbeat_alarm.start(HEARTBEAT_SECONDS)
        if self._clock.seconds() - self._received_at > SILENCE_SECONDS:
            self._link.error = "heartbeat timeout"
            self._transport.fail(CallTimedOut("heartbeat timeout"))
        elif not self._is_over:
            self._queue.append(_HEARTBEAT)
            self._due.update(dict.fromkeys(self.refusals.take_retries()))
            self._transport.wake()

    # ---- outgoing messages ----

    def next(self) -> bytes | None:
        """The next message, or None."""
        if self._queue:
            return self._queue.popleft()
        while self._due:
            resource = next(iter(self._due))
            del self._due[resource]
            message = self._message_about(resource)
            if message is not None:
                return message
        return None

    def _message_about(self, resource: ExportedResource) -> bytes | None:
        """Return the encoded update of a resource, and watch for its next change. None means that nothing is sent."""
        store, name = self._store, self._peering.name
        if resource in self._waits:
            store.watches.cancel(self._waits[resource])
        keys = peer_exports.keys(store, resource, self._datacenter)
        self._waits[resource] = store.watches.wait(keys, partial(self._resource_changed, resource))
        try:
            state = peer_exports.present_state(store, name, resource, self._datacenter)
        except InvalidRequest as error:
            self._log.warn(
                "Peer {name} gets no update of {id}: {error}", name=name, id=resource.id, error=error_text(error)
            )
            return None
        if self._sent.get(resource) == state and resource not in self.refusals.exports:
            return None
        self._keep_virtual_address(resource, state)
        self._sent[resource] = state
        try:
            value = encode(state)
            if len(value) > MESSAGE_BYTES_MAX:
                raise ValueError("it is too large")
        except ValueError as error:  # also for text that is not UTF-8
            self._log.error(
                "Cannot send a resource to peer={name} resource={id}: {error}",
                id=resource.id,
                name=name,
                error=error,
            )
            self.refusals.not_sent(resource)
            return None
        if isinstance(state, ExportedServiceList):
            self._set_exported_services(state.services)
        self._nonce += 1
        self._link.status = replace(self._link.status, last_send=self._wall())
        response = ReplicationResponse(
            nonce=f"{self._nonce:08x}",
            resource_url=resource.kind,
            resource_id=resource.id,
            resource=TypedMessage(type_url=resource.kind, value=value),
            operation=UPSERT,
        )
        self.refusals.sent(resource, response.nonce)
        return encode(ReplicationMessage(response=response))

    def _keep_virtual_address(self, resource: ExportedResource, state: Record) -> None:
        """
        Send a service's gateways again after its instances, if the peer would otherwise lack its virtual address.

        The peer releases that address with the last instance, and assigns one only when it stores the gateways.
        """
        before, gateways = self._sent.get(resource), resources_of(resource.id)[1]
        if resource.way_to or not (isinstance(state, ExportedInstances) and isinstance(before, ExportedInstances)):
            return
        is_needed = state.nodes or has_chain_entries(resource.id, self._store.config_entries.get)
        if is_needed and bool(state.nodes) != bool(before.nodes) and self._sent.pop(gateways, None) is not None:
            self._schedule(gateways)

    def _resource_changed(self, resource: ExportedResource) -> None:
        del self._waits[resource]
        self._schedule(resource)

    def _schedule(self, *resource: ExportedResource) -> None:
        if not self._is_over:
            self._due.update(dict.fromkeys(resource))
            self._clock.callLater(0, self._transport.wake)  # not within the write

    def _set_exported_services(self, names: tuple[str, ...]) -> None:
        """Start sending the services in C{names} to the peer, and stop watching and sending all other services."""
        self._link.status = replace(self._link.status, exported_services=names)
        shared = dict.fromkeys(peer_exports.resources_of_all(names))
        self.refusals.keep_exports(shared)
        tracked_resources = (*self._sent, *self._due, *self._waits)
        for resource in [one for one in tracked_resources if one.kind == SERVICE and one not in shared]:
            self._sent.pop(resource, None)
            self._due.pop(resource, None)
            if resource in self._waits:
                self._store.watches.cancel(self._waits.pop(resource))
        self._due.update({resource: None for resource in shared if resource not in self._sent})

    # ---- incoming messages ----

    def received(self, data: bytes) -> Deferred[None] | None:
        """Handle a message."""
        self._received_at = self._clock.seconds()
        self._link.received += 1
        if self._is_over:
            return None
        self._has_received, self._link.error = True, ""
        self._link.job.succeeded()
        self._link.job.due_in(HEARTBEAT_SECONDS)
        try:
            message = decode(ReplicationMessage, data)
        except BadMessage as error:
            raise BadRequest(str(error)) from None
        if message.heartbeat is not None:
            self._link.status = replace(self._link.status, last_heartbeat=self._wall(), last_receive=self._wall())
        elif message.request is not None:
            self._request_received(message.request)
        elif message.response is not None:
            return Deferred.fromCoroutine(self._store_resource(message.response))
        elif message.terminated is not None:
            return Deferred.fromCoroutine(self._termination_received())
        return None

    def _request_received(self, request: ReplicationRequest) -> None:
        kind = request.resource_url
        if kind not in KINDS:
            raise BadRequest(f"subscription request to unknown resource URL: {kind}")
        if kind in self._subscribed:
            if request.error is None:
                self.refusals.accepted(request.response_nonce)
            elif self.refusals.refused(request.response_nonce, may_pass=request.error.code == _INTERNAL):
                self._log.warn(
                    "Peer {name} refused a resource: {error}", name=self._peering.name, error=request.error.message
                )
            return
        if request.response_nonce or request.error is not None:
            raise BadRequest("initial subscription requests for a resource type must not contain a nonce or an error")
        self._subscribed.add(kind)
        if kind != SERVICES:  # the list is sent together with the services
            self._schedule({SERVICE: ALL_SERVICES, BUNDLE: THE_BUNDLE, ADDRESSES: THE_ADDRESSES}[kind])

    async def _termination_received(self) -> None:
        """The peer has deleted the peering."""
        self._log.info("Peer {name} has ended the peering", name=self._peering.name)
        self._terminate_stream()
        try:
            await self._apply(Command.PEERING_TERMINATE_BY_ID, PeeringTerminateByIDRequest(id=self._peering.id))
        except TxconsulError as error:  # after a failed stream, one side calls again
            self._log.warn(
                "Cannot mark the peering {name} as terminated: {error}", name=self._peering.name, error=error
            )
            self._transport.fail(error)

    async def _store_resource(self, response: ReplicationResponse) -> None:
        """Store a received resource, and report success or failure to the peer."""
        problem = None
        try:
            await self._apply_response(response)
        except (BadRequest, BadMessage) as error:
            problem = RefusalReason(code=_INVALID_ARGUMENT, message=str(error))
        except TxconsulError as error:
            problem = RefusalReason(code=_INTERNAL, message=str(error))
        if problem is None:
            self.refusals.imported(response.resource_url, response.resource_id)
        elif self.refusals.not_imported(response.resource_url, response.resource_id):
            self._log.warn(
                "Refused a resource from peer={name} resource={id}: {error}",
                name=self._peering.name,
                id=response.resource_id,
                error=problem.message,
            )
        self._link.status = replace(self._link.status, last_receive=self._wall())
        request = ReplicationRequest(resource_url=response.resource_url, response_nonce=response.nonce, error=problem)
        self._queue.append(encode(ReplicationMessage(request=request)))
        self._transport.wake()

    async def _apply_response(self, response: ReplicationResponse) -> None:
        kind, resource = response.resource_url, response.resource
        if kind not in KINDS:
            raise BadRequest(f'received response for unknown resource type "{kind}"')
        if not response.nonce:
            raise BadRequest(f"received response without a nonce for: {kind}:{response.resource_id}")
        if response.operation != UPSERT:
            raise BadRequest(f"unsupported operation: {response.operation}")
        if resource is None or resource.type_url != kind:
            raise BadRequest("received upsert response without the content that it names")
        decoded = decode(KINDS[kind], resource.value)
        for command, record in self._changes(response.resource_id, decoded):
            if not self._is_over:
                await self._apply(command, record)

    def _changes(self, id: str, record: Record) -> list[peer_imports.Change]:
        store, name = self._store, self._peering.name
        if isinstance(record, ExportedServiceList):
            self._link.status = replace(self._link.status, imported_services=record.services)
            self.refusals.keep_imports({one.id for service in record.services for one in resources_of(service)})
            return peer_imports.of_list(store, name, record.services)
        if isinstance(record, ExportedInstances):
            return peer_imports.of_service(store, name, id, record.nodes)
        if isinstance(record, PeeringTrustBundle):
            bundle = replace(record, peer_name=name, partition="")
            present = store.peerings.trust_bundle(name)
            if present is not None and replace(present, create_index=0, modify_index=0) == bundle:
                return []
            return [(Command.PEERING_TRUST_BUNDLE_WRITE, PeeringTrustBundleWriteRequest(peering_trust_bundle=bundle))]
        assert isinstance(record, PeeringServerAddresses)
        if not record.addresses or not self._peering.dials:
            raise BadRequest("server addresses must not be empty, and are only for the side that dials")
        peering = store.peerings.get(self._peering.id)
        if peering is None or not peering.is_active or peering.peer_server_addresses == record.addresses:
            return []
        changed = replace(peering, peer_server_addresses=record.addresses)
        return [(Command.PEERING_WRITE, PeeringWriteRequest(peering=changed))]

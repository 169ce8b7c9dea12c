"""
Creates and uses peering tokens, and exchanges their secrets for stream secrets.

Source: Consul's documentation of cluster peering and its HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import cycle
from weakref import WeakValueDictionary

from msgspec.structs import replace
from twisted.internet.defer import Deferred, TimeoutError
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from txconsul.api.methods.mesh import ca
from txconsul.connect.peering_token import encode_token, read_token, server_name
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import call_method
from txconsul.errors import InvalidRequest, PermissionDenied, TxconsulError, invalid_as
from txconsul.language.go.quote import quote
from txconsul.leader.peering.addresses import advertised_addresses, dial_addresses
from txconsul.leader.peering.connections import Peers
from txconsul.net.grpc.client import CallFailed, SingleCall, UnaryConversation
from txconsul.net.grpc.server import StatusCode
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.codec.peer_stream import decode, encode
from txconsul.records.command import Command
from txconsul.records.peer_stream import ExchangeSecretRequest, ExchangeSecretResponse
from txconsul.records.peering import (
    ESTABLISHING,
    UNDEFINED,
    EstablishSecret,
    ExchangeSecret,
    GenerateTokenSecret,
    Peering,
    PeeringEstablishRequest,
    PeeringGenerateTokenRequest,
    PeeringToken,
    PeeringTokenRemote,
    PeeringWriteRequest,
    RemoteInfo,
    SecretsWriteRequest,
)
from txconsul.records.query import ITSELF
from txconsul.records.secrets import same_secret
from txconsul.remedies.mesh import delete_ended_peering
from txconsul.state.store import Store
from txconsul.system.scheduling.flat_lock import FlatLock

#: The gRPC method that exchanges a token's secret.
EXCHANGE = "/hashicorp.consul.internal.peerstream.PeerStreamService/ExchangeSecret"
#: Seconds: for trying the mesh gateways or the peer's addresses, for each of them, and between two attempts.
ESTABLISH_SECONDS, CALL_SECONDS, PAUSE_SECONDS = 3.0, 2.0, 0.15


class PeeringTokens:
    def __init__(
        self,
        store: Store,
        ask: Ask,
        clock: IReactorTime,
        peers: Peers,
        remote: RemoteInfo,
        new_id: Callable[[], str],
        *,
        has_mesh: bool,
        has_port: bool,
    ) -> None:
        """
        @param remote: the location of this cluster.
        @param has_mesh: whether it has a certificate authority; C{has_port}: whether peers can call this server.
        """
        self._store = store
        self._call_door = ask
        self._clock = clock
        self._peers = peers
        self._remote = remote
        self._new_id = new_id
        self._has_mesh = has_mesh
        self._has_port = has_port
        #: By the peer's name, while in use. Concurrent requests could create two peerings with one name.
        self._locks: WeakValueDictionary[str, FlatLock] = WeakValueDictionary()
        self.with_stream_status = peers.with_stream_status
        self.prepare_withdrawal = peers.withdrawals.prepare

    async def _own_identity(self) -> tuple[str, tuple[str, ...]]:
        """The server name of this cluster's certificates, and the CA certificates."""
        request = DCSpecificRequest(datacenter=self._remote.datacenter)
        roots = (await call_method(self._call_door, ca.roots, request, ITSELF)).value
        pems = tuple(
            [root.root_cert if root.root_cert.endswith("\n") else f"{root.root_cert}\n" for root in roots.roots]
        )
        return server_name(self._remote.datacenter, roots.trust_domain), pems

    async def _write(self, request: PeeringWriteRequest) -> None:
        with invalid_as("failed to write peering"):
            await self._peers.apply(Command.PEERING_WRITE, request)

    # ---- creating a token ----

    def generate_token(self, request: PeeringGenerateTokenRequest) -> Deferred[str]:
        lock = self._locks.setdefault(request.peer_name, FlatLock())
        return lock.run(lambda: Deferred.fromCoroutine(self._generate(request)))

    async def _generate(self, request: PeeringGenerateTokenRequest) -> str:
        if not self._has_mesh:
            raise InvalidRequest(
                "connect.enabled must be set to true in the server's configuration when generating peering tokens"
            )
        if not self._has_port:
            raise InvalidRequest("TLS for gRPC must be enabled when generating peering tokens")
        own_server_name, root_pems = await self._own_identity()
        peering = self._store.peerings.by_name(request.peer_name)
        if peering is None:
            peering = Peering(id=self._new_id(), name=request.peer_name, meta=request.meta or {})
        elif not peering.is_active:
            raise InvalidRequest(
                f"cannot generate a token: the peering {quote(peering.name)} has ended. "
                + delete_ended_peering(peering.name)
            )
        elif peering.dials:
            raise InvalidRequest(
                f"cannot create peering with name: {quote(peering.name)}; there is already an established peering"
            )
        addresses = advertised_addresses(self._store)  # before the write, which makes the previous token invalid
        secret = self._new_id()
        secrets_request = SecretsWriteRequest(
            peer_id=peering.id, generate_token=GenerateTokenSecret(establishment_secret=secret)
        )
        await self._write(PeeringWriteRequest(peering=peering, secrets_request=secrets_request))
        return encode_token(
            PeeringToken(
                ca=root_pems,
                manual_server_addresses=request.server_external_addresses,
                server_addresses=addresses,
                server_name=own_server_name,
                peer_id=peering.id,
                establishment_secret=secret,
                remote=PeeringTokenRemote(datacenter=self._remote.datacenter, locality=self._remote.locality),
            )
        )

    async def exchange_secret(self, request: ExchangeSecretRequest) -> str:
        secret = self._new_id()
        exchanged = ExchangeSecret(establishment_secret=request.establishment_secret, pending_stream_secret=secret)
        stored = self._store.peerings.secrets(request.peer_id).establishment
        if stored is None or not same_secret(stored.secret_id, request.establishment_secret):
            raise PermissionDenied("invalid peering establishment secret")
        peering = self._store.peerings.get(request.peer_id)
        if peering is None or not peering.is_active:
            raise PermissionDenied("the peering of this token has ended")
        secrets_request = SecretsWriteRequest(peer_id=request.peer_id, exchange_secret=exchanged)
        await self._peers.apply(Command.PEERING_SECRETS_WRITE, secrets_request)
        return secret

    # ---- using a token ----

    async def establish(self, request: PeeringEstablishRequest) -> None:
        token = read_token(request.peering_token)
        if self._has_mesh and (await self._own_identity())[0] == token.server_name:
            raise InvalidRequest(
                f"cannot create a peering within the same cluster {quote(token.server_name)}. Refer to the"
                " `exported-services` documentation if you want to export between partitions without peering"
            )
        present = self._store.peerings.by_name(request.peer_name)
        if present is not None and not present.dials:
            raise InvalidRequest(
                f"cannot create peering with name: {quote(present.name)}; there is an existing peering expecting to be"
                " dialed"
            )
        addresses = token.server_addresses or ()
        if present is not None and self._peers.is_connected(present):
            addresses = present.peer_server_addresses  # the peer keeps this list up to date
        remote = token.remote
        peering = Peering(
            id=self._new_id() if present is None else present.id,
            name=request.peer_name,
            meta=request.meta or {},
            peer_id=token.peer_id,
            peer_ca_pems=token.ca or (),
            peer_server_name=token.server_name,
            peer_server_addresses=addresses,
            manual_server_addresses=token.manual_server_addresses or (),
            remote=RemoteInfo(partition=remote.partition, datacenter=remote.datacenter, locality=remote.locality),
        )
        if present is not None and present.is_active:
            secret = await self._exchange_again(present, peering, token.establishment_secret)
        else:
            await self._write(PeeringWriteRequest(peering=peering))
            secret = await self._exchange_with_peer(peering, token.establishment_secret)
        secrets_request = SecretsWriteRequest(
            peer_id=peering.id, establish=EstablishSecret(active_stream_secret=secret)
        )
        await self._write(
            PeeringWriteRequest(peering=replace(peering, state=ESTABLISHING), secrets_request=secrets_request)
        )

    async def _exchange_again(self, present: Peering, peering: Peering, secret: str) -> str:
        """
        Exchange the secret for an existing peering, which stays as it is if that fails. An old token has outdated roots
        and addresses. So it is stored first only if mesh gateways must learn another way to the peer.
        """
        has_same_way = (present.peer_server_name, present.addresses) == (peering.peer_server_name, peering.addresses)
        if has_same_way or not dial_addresses(self._store, peering).gateways:
            return await self._exchange_with_peer(peering, secret)
        with_new_addresses = replace(
            present,
            state=UNDEFINED,
            peer_server_name=peering.peer_server_name,
            peer_server_addresses=peering.peer_server_addresses,
            manual_server_addresses=peering.manual_server_addresses,
        )
        await self._write(PeeringWriteRequest(peering=with_new_addresses))
        try:
            return await self._exchange_with_peer(peering, secret)
        except TxconsulError:
            if (stored := self._store.peerings.get(present.id)) is not None and stored.is_active:
                await self._write(PeeringWriteRequest(peering=replace(present, state=UNDEFINED)))
            raise

    async def _exchange_with_peer(self, peering: Peering, secret: str) -> str:
        """Exchange the token's secret with the first of the peer's servers that responds, by mesh gateways first."""
        clock, problems = self._clock, list[str]()
        ways = dial_addresses(self._store, peering)
        for addresses in (ways.gateways, ways.direct):
            until = clock.seconds() + ESTABLISH_SECONDS
            for turn, address in enumerate(cycle(addresses)):
                if turn >= len(addresses) and clock.seconds() >= until:
                    break
                try:
                    return await self._exchange_with_server(address, peering, secret)
                except TxconsulError as error:
                    if isinstance(error, CallFailed) and error.status == StatusCode.PERMISSION_DENIED:
                        raise InvalidRequest(f"a new peering token must be generated: {error}") from None
                    problems.append(f"{'' if addresses is ways.direct else 'mesh gateway '}{address}: {error}")
                await deferLater(clock, PAUSE_SECONDS)
        reasons = "; ".join(dict.fromkeys(problems))
        raise InvalidRequest(f"failed to exchange peering secret with any of the peer's servers: {reasons}")

    async def _exchange_with_server(self, address: str, peering: Peering, secret: str) -> str:
        question = UnaryConversation(
            encode(ExchangeSecretRequest(peer_id=peering.peer_id, establishment_secret=secret))
        )
        call = SingleCall(EXCHANGE, peering.peer_server_name or address, question.begin)
        await self._peers.dial(address, peering, call)
        try:
            await call.ended.addTimeout(CALL_SECONDS, self._clock)
        except TimeoutError:
            raise TxconsulError("no answer") from None
        return decode(ExchangeSecretResponse, question.answer or b"").stream_secret

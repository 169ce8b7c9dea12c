"""
Tells the peer of a deleted peering that nothing is exported to it any more, in case it has missed the deletion.

A peer that has generated the token makes no calls, so it cannot find that out by itself. It is sent an empty list of
services, and no termination: that would void a new token which it has generated meanwhile.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import CallLost, PeerMisbehaved, Unavailable
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.leader.peering.addresses import DIAL_KEYS, dial_addresses
from txconsul.leader.peering.dialing import DELETED_PEERING, UNKNOWN_PEERING, PeerDialer
from txconsul.leader.peering.exports import ALL_SERVICES
from txconsul.leader.peering.stream import PARTING_SECONDS, PeerStatus
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job, NoJob
from txconsul.net.grpc.client import CallFailed, SingleCall
from txconsul.net.grpc.framing import Conversation
from txconsul.net.grpc.server import REQUEST_BYTES_MAX, StatusCode
from txconsul.records.base import Record
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.peer_stream import SERVICES, decode, encode
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import metadata_request
from txconsul.records.operator.metadata_keys import WITHDRAWALS_KEY
from txconsul.records.peer_stream import UPSERT, ReplicationMessage, ReplicationResponse, TypedMessage
from txconsul.records.peering import Peering, Withdrawal
from txconsul.state.db.watches import metadata, table
from txconsul.state.store import Store
from txconsul.system.scheduling.flat_lock import FlatLock

#: For so many seconds after a deletion, the peer is called.
WITHDRAWAL_SECONDS = 7 * 24 * 3600
#: The most withdrawals that are stored. The oldest is dropped.
WITHDRAWALS_MAX = 100

#: Makes the conversation of a call. The first argument is the message that must open it.
type Converse = Callable[[bytes, SingleCall], Conversation]

_EMPTY_LIST = ReplicationResponse(
    nonce="00000001",
    resource_url=SERVICES,
    resource_id=ALL_SERVICES.id,
    resource=TypedMessage(type_url=SERVICES),
    operation=UPSERT,
)


class Withdrawals(StateWatcher):
    """While leading: calls the peer of each stored withdrawal, until it has taken the list or has no such peering."""

    jobs = NoJob("the peer of a deleted peering is often gone for good")

    def __init__(
        self,
        store: Store,
        clock: IReactorTime,
        apply: Callable[[Command, Record], Awaitable[object]],
        call: Callable[[str, Peering, str, Converse], Awaitable[None]],
        wall: Callable[[], bytes],
    ) -> None:
        """
        @param apply: replicates a change of the state.
        @param call: opens a stream to an address with a peering's secret, and waits for its end.
        @param wall: the time of day, as Go's 15 bytes.
        """
        super().__init__(store, clock)
        self._apply = apply
        self._call = call
        self._wall = wall
        #: All withdrawals are in one row, so only one change may be under way.
        self._lock = FlatLock()
        #: By the secret of the withdrawal.
        self._dialers: dict[str, PeerDialer] = {}
        #: The secrets of the stored withdrawals that need no more calls.
        self._finished: set[str] = set()

    def prepare(self, peering: Peering) -> Deferred[None]:
        """Store the withdrawal for a peering that is about to be deleted. It has no effect while that is active."""
        secret = self._secret_of(peering)
        until = self._now() + WITHDRAWAL_SECONDS
        added = [Withdrawal(peering=peering, secret=secret, until=until)] if secret and peering.is_active else []
        return self._lock.run(self._write, added)

    def finish(self, secret: str) -> None:
        """End the withdrawal with this secret, if there is one, because its peer needs no more calls."""
        self._finished.add(secret)
        self._check_in(0)

    def stopService(self) -> None:
        """Leadership was lost: the next leader goes on calling."""
        super().stopService()
        while self._dialers:
            self._dialers.popitem()[1].stop()

    def _now(self) -> int:
        return unpack_time(self._wall()) // SECOND

    def _secret_of(self, peering: Peering) -> str:
        stream = self._store.peerings.secrets(peering.id).stream
        return "" if stream is None else stream.active_secret_id

    def _check(self) -> None:
        """Start, keep or end the calls of every withdrawal."""
        self._watch_keys(metadata(WITHDRAWALS_KEY), table("peering"), table("peering-secrets"), *DIAL_KEYS)
        stored, now = self._store.peerings.withdrawals()[1], self._now()
        self._finished &= {withdrawal.secret for withdrawal in stored}
        begun = [one for one in stored if not now < _first_call(one) <= now + PARTING_SECONDS]
        due = [one for one in begun if not self._is_over(one, now) and not self._has_active_peering(one)]
        for secret in self._dialers.keys() - {withdrawal.secret for withdrawal in due}:
            self._dialers.pop(secret).stop()
        for withdrawal in due:
            self._ensure_calling(withdrawal)
        if any(self._is_over(withdrawal, now) for withdrawal in stored):
            self._lock.run(self._write, []).addErrback(self._try_again, "Cannot forget a deleted peering yet")
        elif stored:
            self._check_in(min(withdrawal.until for withdrawal in stored) - now if begun == stored else 1)

    def _is_over(self, withdrawal: Withdrawal, now: int) -> bool:
        return withdrawal.secret in self._finished or withdrawal.until <= now

    def _has_active_peering(self, withdrawal: Withdrawal) -> bool:
        """Return whether the deletion has not happened, or a new token was used. A call would end that one's stream."""
        same = (one for one in self._store.peerings.all() if one.peer_id == withdrawal.peering.peer_id)
        return any(peering.is_active and self._secret_of(peering) for peering in same)

    def _ensure_calling(self, withdrawal: Withdrawal) -> None:
        peering, secret = withdrawal.peering, withdrawal.secret
        if secret not in self._dialers:
            link = PeerStatus(Job("peering", self._clock.seconds, peering.name))
            name = f"{peering.name} (deleted)"
            self._dialers[secret] = PeerDialer(name, link, partial(self._withdraw, withdrawal), self._clock)
        self._dialers[secret].update(dial_addresses(self._store, peering), secret)

    async def _withdraw(self, withdrawal: Withdrawal, address: str) -> None:
        """
        Call one server of the peer.

        @raise TxconsulError: the peer must be called again.
        """
        conversation = _EmptyList()
        try:
            await self._call(address, withdrawal.peering, withdrawal.secret, conversation.begin)
        except CallFailed as error:
            has_other_secret = error.status == StatusCode.PERMISSION_DENIED
            if not has_other_secret and not str(error).startswith((UNKNOWN_PEERING, DELETED_PEERING)):
                raise
        else:
            if not conversation.is_accepted:
                raise CallLost("the stream has ended before the peer has removed its imports")
            self._log.info("Peer {name} has removed the imports of the deleted peering", name=withdrawal.peering.name)
        self.finish(withdrawal.secret)

    async def _write(self, added: list[Withdrawal]) -> None:
        """Store the withdrawals without those that are over, and with the added ones."""
        stored, now = self._store.peerings.withdrawals()[1], self._now()
        replaced = {withdrawal.peering.peer_id for withdrawal in added}
        others = [one for one in stored if one.peering.peer_id not in replaced]
        kept = [*(one for one in others if not self._is_over(one, now)), *added][-WITHDRAWALS_MAX:]
        if kept == stored:
            return
        dropped = [one for one in others if one not in kept and one.secret not in self._finished]
        value = msgspec.json.encode(kept).decode()
        await self._apply(Command.SYSTEM_METADATA, metadata_request("upsert", WITHDRAWALS_KEY, value))
        for withdrawal in dropped:
            if not self._has_active_peering(withdrawal):
                self._log.warn(
                    "Peer {name} (deleted) is no longer called, and may keep its imports. Delete the peering there",
                    name=withdrawal.peering.name,
                )


def _first_call(withdrawal: Withdrawal) -> float:
    """Return when the calls begin. An earlier one could end the stream that is still delivering the termination."""
    return withdrawal.until - WITHDRAWAL_SECONDS + PARTING_SECONDS


class _EmptyList:
    """
    The conversation of one call. See L{Conversation}.

    @ivar is_accepted: whether the peer has confirmed the list.
    """

    message_bytes_max = REQUEST_BYTES_MAX
    _call: SingleCall

    def __init__(self) -> None:
        self.is_accepted = False
        self._queue = deque([encode(ReplicationMessage(response=_EMPTY_LIST))])

    def begin(self, opening: bytes, call: SingleCall) -> _EmptyList:
        """See L{Converse}."""
        self._queue.appendleft(opening)
        self._call = call
        return self

    def next(self) -> bytes | None:
        """Return the next message, or None."""
        return self._queue.popleft() if self._queue else None

    def received(self, message: bytes) -> None:
        """End the call with the peer's response to the list. Its subscriptions and heartbeats are ignored."""
        try:
            request = decode(ReplicationMessage, message).request
        except BadMessage as error:
            raise PeerMisbehaved(str(error)) from None
        if request is not None and request.response_nonce == _EMPTY_LIST.nonce:
            self.is_accepted = request.error is None
            self._call.abort(None if request.error is None else Unavailable(request.error.message))

    def finished(self) -> None:
        """The peer has sent everything."""

    def stop(self) -> None:
        """The stream is closed."""

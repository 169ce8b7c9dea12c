"""
Calls one peer again and again: through this cluster's mesh gateways if it peers through them, otherwise directly.

Source: Consul's documentation of cluster peering through mesh gateways.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from enum import Enum, auto
from math import inf
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.basics.backoff import Backoff
from txconsul.errors import TxconsulError, drop_frames
from txconsul.leader.peering.addresses import DialAddresses
from txconsul.leader.peering.stream import PeerStatus
from txconsul.net.grpc.client import CallFailed
from txconsul.net.grpc.server import StatusCode
from txconsul.net.link_limits import LOST_SECONDS
from txconsul.remedies.mesh import renew_peering_token

#: The pauses after all addresses have failed.
RETRY = Backoff(2.0, 64.0)
#: The same after a call to a follower, which refuses at once. A gateway chooses another server for the next call.
FOLLOWER_RETRY = Backoff(0.01, 8.0)
#: The pause grows only after this many rounds that reached followers: enough for a gateway to try five servers.
FOLLOWER_ROUNDS = 5
#: Seconds between two attempts to move a direct stream to a gateway.
PROBE_SECONDS = 5.0
#: Seconds for which a peer must say that it lacks the peering before its instances are removed. It may be restored.
DELETED_SECONDS = 10.0
#: The words with which a peer says that, also if it runs Consul.
UNKNOWN_PEERING, DELETED_PEERING = "initial subscription for unknown PeerID", "peering is marked as deleted"
#: The doctor's advice when no address responds.
_NEW_TOKEN_ADVICE = (
    "None of the peer's addresses responds. Check that it runs, and that its gRPC port or mesh gateway can be reached."
    f" {renew_peering_token()}"
)


class _Outcome(Enum):
    STREAMED = auto()
    FOLLOWER = auto()
    #: By the leader.
    REFUSED = auto()
    UNREACHABLE = auto()


class PeerDialer:
    """
    Keeps a stream open. It tries all addresses in a round, and pauses between rounds.

    As in Consul, the peer is called directly if no gateway reaches it. That starts in the second round, since a gateway
    needs a moment to learn of a peering. The stream moves to a gateway as soon as one reaches the peer.

    If the peer has deleted the peering while there was no stream, it refuses each call. The imports are then removed,
    but the calls go on: a peer that is restored from a snapshot knows the peering again, and sends all its instances.
    """

    _log = Logger("txconsul.leader")

    def __init__(
        self,
        name: str,
        link: PeerStatus,
        stream: Callable[[str], Awaitable[None]],
        clock: IReactorTime,
        probe: Callable[[str], Awaitable[None]] = lambda address: succeed(None),
        remove_imports: Callable[[], Awaitable[None]] = lambda: succeed(None),
    ) -> None:
        """
        @param stream: calls an address, and exchanges resources until the stream ends.
        @param probe: only connects to an address, and verifies that the peer is there.
        @param remove_imports: removes the peer's instances from the catalog.
        """
        self._name = name
        self._link = link
        self._stream = stream
        self._probe = probe
        self._remove_imports = remove_imports
        self._clock = clock
        self._addresses = DialAddresses()
        self._secret = ""
        #: The address of the latest call.
        self._address = ""
        self._is_direct = True
        #: The errors that were logged since the last stream, by address.
        self._errors: dict[str, str] = {}
        #: When the peer began to say that it lacks the peering; infinite if its leader has last said something else.
        self._deleted_since = inf
        self._calling: Deferred[None] | None = None
        self._moving: Deferred[None] | None = None

    def update(self, addresses: DialAddresses, secret: str) -> None:
        """Store the addresses and the secret. Call anew if they may now work, or if the stream's gateway is gone."""
        before, is_new_secret = self._addresses, secret != self._secret
        self._addresses, self._secret = addresses, secret
        if self._link.exchange is None:
            calls_again = is_new_secret or addresses != before
        else:
            # New addresses of the peer do not end a stream: if they were wrong, nothing could correct them.
            calls_again = not self._is_direct and self._address not in addresses.gateways
        if calls_again:
            self.stop()
            self._calling, self._moving = self._start(self._call_forever()), self._start(self._move_to_gateways())

    def stop(self) -> None:
        """End the present call, and make no more."""
        _cancel(self._moving)
        _cancel(self._calling)

    def stop_after_stream(self) -> None:
        """Make no more calls. The present stream is left to end by itself."""
        self._addresses = DialAddresses()
        _cancel(self._moving)

    def _start(self, task: Coroutine[Deferred[Any], Any, None]) -> Deferred[None]:
        return Deferred.fromCoroutine(task).addErrback(self._log_failure)

    def _log_failure(self, reason: Failure) -> None:
        if reason.check(CancelledError):
            drop_frames(reason)
        else:
            self._log.failure("Stopped calling peer {name} after an error", reason, name=self._name)
            self._link.job.failed(f"calling has stopped: {reason.value!r}", lasting=True)

    async def _move_to_gateways(self) -> None:
        while True:
            await deferLater(self._clock, PROBE_SECONDS)
            for address in self._addresses.gateways:
                if self._is_direct and self._link.exchange is not None and await self._reaches_peer(address):
                    _cancel(self._calling)
                    self._calling = self._start(self._call_forever())
                    break

    async def _reaches_peer(self, address: str) -> bool:
        try:
            await self._probe(address)
        except TxconsulError:
            return False
        return True

    async def _call_forever(self) -> None:
        failures = follower_rounds = 0
        may_bypass = False
        while self._addresses.direct:
            started, gateways = self._clock.seconds(), self._addresses.gateways
            outcomes = await self._call_each(gateways, is_direct=False)
            if not gateways or (may_bypass and outcomes == {_Outcome.UNREACHABLE}):
                outcomes = await self._call_each(self._addresses.direct, is_direct=True)
                if outcomes == {_Outcome.UNREACHABLE}:
                    self._link.job.advice = _NEW_TOKEN_ADVICE
            if _Outcome.STREAMED in outcomes:
                follower_rounds = 0
                if self._clock.seconds() - started > LOST_SECONDS:  # no quick failure, so a new call may work at once
                    failures, may_bypass = 0, False
                    continue
            if outcomes - {_Outcome.UNREACHABLE} == {_Outcome.FOLLOWER}:
                follower_rounds += 1
                pause = FOLLOWER_RETRY.pause(follower_rounds - FOLLOWER_ROUNDS)
            else:
                failures += 1
                pause = RETRY.pause(failures)
                may_bypass = _Outcome.STREAMED not in outcomes
            until_removal = self._deleted_since + DELETED_SECONDS - self._clock.seconds()
            if self._addresses.direct:
                await deferLater(self._clock, until_removal if 0 < until_removal < pause else pause)

    async def _call_each(self, addresses: tuple[str, ...], *, is_direct: bool) -> set[_Outcome]:
        """Call the addresses in order, until one has given a stream."""
        outcomes: set[_Outcome] = set()
        for address in addresses:
            if self._addresses.direct and _Outcome.STREAMED not in outcomes:
                self._address, self._is_direct = address, is_direct
                outcomes.add(await self._call(address))
        return outcomes

    async def _call(self, address: str) -> _Outcome:
        link, received = self._link, self._link.received
        if self._is_direct and self._addresses.gateways:
            self._warn("", "no mesh gateway reaches it, so it is called directly")
        outcome, problem = _Outcome.REFUSED, ""
        try:
            await self._stream(address)
        except CallFailed as error:
            if error.status == StatusCode.FAILED_PRECONDITION:
                outcome, link.error = _Outcome.FOLLOWER, ""
            else:
                problem = str(error)
        except TxconsulError as error:
            outcome, problem = _Outcome.UNREACHABLE, str(error)
        if link.received != received:
            outcome = _Outcome.STREAMED
            self._errors.clear()
        if outcome is not _Outcome.UNREACHABLE:
            link.job.advice = ""
        if problem:
            link.job.failed(problem, lasting=True)
            self._warn(f" at {address}" if self._is_direct else f" through the mesh gateway at {address}", problem)
        if outcome is _Outcome.REFUSED and problem.startswith((UNKNOWN_PEERING, DELETED_PEERING)):
            await self._on_deleted()
        elif outcome in (_Outcome.REFUSED, _Outcome.STREAMED):
            self._deleted_since = inf
        return outcome

    async def _on_deleted(self) -> None:
        """Remove the imports if the peer has lacked the peering for long enough. Its next refusal repeats a failure."""
        self._deleted_since = min(self._deleted_since, self._clock.seconds())
        if self._clock.seconds() >= self._deleted_since + DELETED_SECONDS:
            try:
                await self._remove_imports()
            except TxconsulError as error:
                self._warn(" keeps its instances for now", str(error))

    def _warn(self, where: str, problem: str) -> None:
        if self._errors.get(where) != problem:
            self._errors[where] = problem
            self._log.warn("Peer {name}{where}: {error}", name=self._name, where=where, error=problem)


def _cancel(task: Deferred[None] | None) -> None:
    if task is not None:
        task.cancel()

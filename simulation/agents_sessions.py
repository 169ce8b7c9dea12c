"""
A client of agents whose sessions have a TTL.

A session does not expire within the TTL of an acknowledged renewal. That time counts from the request, since the
response may be delayed for any time.
"""

from __future__ import annotations

from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from simulation.agents_clients import DATACENTER, ClientWorld, Lost, NoEffect, WorkloadClient
from simulation.invariants import InvariantViolated

#: The configuration of the agents: short TTLs, so that many sessions expire during the faults.
SHORT_SESSIONS: dict[str, object] = {"session_ttl_min": "1s"}
#: The node of the sessions. It has no agent and no check, so only the TTL ends them.
NODE = "renewer"


@dataclass
class _Session:
    """
    What is known of a session.

    @ivar renewed_at: when the last acknowledged renewal, or the creation, was requested.
    @ivar gone_at: when a response first said that it has ended.
    """

    id: str
    ttl: float
    renewed_at: float
    gone_at: float = inf


class RenewingClient(WorkloadClient):
    """Keeps one session alive. It abandons the others, and renews them just when they expire."""

    name = "renewing"

    def __init__(self, world: ClientWorld, number: int, rng: Random) -> None:
        super().__init__(world, number, rng)
        self._has_node = False
        self._is_keeping = False

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        if not self._has_node:
            node = {"Datacenter": DATACENTER, "Node": NODE, "Address": "192.0.2.3"}
            await self.request("PUT", "/v1/catalog/register", node)
            self._has_node = True
        ttl = self._rng.choice((1.0, 2.0) if self._is_keeping else (2.0, 3.0, 10.0))
        started_at = self._world.clock.seconds()
        response = await self.request("PUT", "/v1/session/create", {"Node": NODE, "NodeChecks": [], "TTL": f"{ttl}s"})
        session = _Session(response.json()["ID"], ttl, started_at)
        self._in_background(self._renew_late(session) if self._is_keeping else self._keep(session))

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}. Nothing is renewed any more, so all sessions must end."""
        if (await self.request("GET", f"/v1/session/node/{NODE}?consistent")).json():
            raise Lost

    def _in_background(self, work: Coroutine[Deferred[object], object, None]) -> None:
        Deferred.fromCoroutine(work).addErrback(self._world.failed)

    async def _keep(self, session: _Session) -> None:
        """Renew a session without waiting for the responses, so that one silent agent does not end it."""
        self._is_keeping = True
        while session.gone_at == inf and not self._stopped:
            self._in_background(self._renew(session))
            await deferLater(self._world.clock, session.ttl / 5)
        self._is_keeping = False

    async def _renew_late(self, session: _Session) -> None:
        await deferLater(self._world.clock, 2 * session.ttl + self._rng.uniform(-0.01, 0.003))
        await self._renew(session)
        await deferLater(self._world.clock, session.ttl / 2)
        await self._renew(session)

    async def _renew(self, session: _Session) -> None:
        started_at = self._world.clock.seconds()
        with suppress(NoEffect, Lost):
            if (await self.request("PUT", f"/v1/session/renew/{session.id}")).status == 200:
                session.renewed_at = max(session.renewed_at, started_at)
            else:
                session.gone_at = min(session.gone_at, self._world.clock.seconds())
        if (early := session.renewed_at + session.ttl - session.gone_at) > 0:
            text = f"the session {session.id} has expired at least {early:.3f} s early"
            raise InvariantViolated("renewed_sessions_stay", text, (self.client,))

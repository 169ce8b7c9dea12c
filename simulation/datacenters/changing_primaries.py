"""
An operator promotes datacenters, undoes promotions and builds empty primaries, in any order.

No acknowledged write may be undone without a confirmation, and an orderly promotion needs none. Each write is
replicated before the next step, since the manual says that late changes are lost.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from uuid import UUID

from simulation.agents import TOKEN
from simulation.datacenters.federation import DATACENTERS, NoResponse, SimulatedFederation, others
from simulation.invariants import InvariantViolated

#: What the operator can do, and how many such steps a world has.
STEPS, STEP_COUNT = ("promote", "undo", "rebuild"), 3
#: So long the datacenters have for copying from a wrong primary.
WAIT_SECONDS = 10.0
_ENTRIES = "/v1/config/service-defaults"


def can_change_primaries(federation: SimulatedFederation) -> bool:
    """Return whether each datacenter can be promoted without losing the tokens."""
    return not federation.lost and (not federation.has_acls or all(federation.replicates_tokens.values()))


class ChangingPrimaries:
    """The last phase of a world. It begins and ends with datacenters that have the same data."""

    def __init__(self, federation: SimulatedFederation, rng: Random, trace: Callable[[str], None]) -> None:
        self._federation = federation
        self._rng = rng
        self._trace = trace
        #: The names of the config entries after all acknowledged writes.
        self._expected: frozenset[str] = frozenset()

    async def run(self) -> None:
        """@raise InvariantViolated: a write was undone, or replication did not continue."""
        self._expected = await self._names(self._federation.primary)
        await self._write(DATACENTERS)
        for step in self._rng.choices(STEPS, k=STEP_COUNT):
            self._trace(f"*> {step}")
            await getattr(self, f"_{step}")()
            await self._write(DATACENTERS)

    async def _promote(self) -> None:
        """Move the primary. It is written before the others follow it."""
        heir = self._federation.primary = self._rng.choice(others(self._federation.primary))
        await self._set_primary([heir], heir)
        await self._write([heir])
        await self._set_primary(others(heir), heir)

    async def _undo(self) -> None:
        """Promote a secondary without the old primary, and go back. Then confirm that, or keep the promotion."""
        federation, old, before = self._federation, self._federation.primary, self._expected
        heir = federation.primary = self._rng.choice(others(old))
        await self._set_primary(others(old), heir)
        await self._write(others(old))
        await self._set_primary(others(old), old)
        await self._check_kept(old)
        if self._rng.random() < 0.5:
            await self._set_primary([heir], heir)
            await self._set_primary(others(heir), heir)
            return
        federation.primary, self._expected = old, before
        for dc in others(old):
            self._trace(f"*> {dc} confirms {old}")
            await federation.insist(dc, "PUT", "/v1/txconsul/datacenter/confirm-primary")

    async def _rebuild(self) -> None:
        """Make any datacenter an empty primary of the others. Then give it its role and its snapshot back."""
        federation, dc = self._federation, self._rng.choice(DATACENTERS)
        archive = (await federation.insist(dc, "GET", "/v1/snapshot")).body
        for server in federation.servers[dc]:
            server.kill()
            server.rebuild(str(UUID(bytes=self._rng.randbytes(16), version=4)))
            if isinstance(acl := server.configuration.get("acl"), dict):
                acl["tokens"]["initial_management"] = TOKEN
        await self._set_primary([dc], dc)
        await self._set_primary(others(dc), dc)
        await self._check_kept(dc)
        await self._set_primary(DATACENTERS, federation.primary)
        await federation.insist(dc, "PUT", "/v1/snapshot", archive)

    async def _set_primary(self, datacenters: Sequence[str], primary: str) -> None:
        """Restart the servers of datacenters with a setting, in any order."""
        for dc in self._rng.sample(datacenters, len(datacenters)):
            self._trace(f"*> {dc} starts with the primary {primary}")
            for server in self._federation.servers[dc]:
                server.kill()
                server.configuration["primary_datacenter"] = primary
                server.start()
            await self._federation.insist(dc, "GET", "/v1/catalog/nodes")

    async def _write(self, datacenters: Sequence[str]) -> None:
        """Create or delete an entry in the primary, and wait until these datacenters have that."""
        federation, name = self._federation, f"changing-{self._rng.randrange(2)}"
        if name in self._expected:
            await federation.insist(federation.primary, "DELETE", f"{_ENTRIES}/{name}")
        else:
            await federation.insist(federation.primary, "PUT", "/v1/config", {"Kind": "service-defaults", "Name": name})
        self._expected ^= {name}
        for dc in datacenters:
            await federation.eventually("federation_converges", self._compare, dc)

    async def _names(self, dc: str) -> frozenset[str]:
        return frozenset(entry["Name"] for entry in (await self._federation.insist(dc, "GET", _ENTRIES)).json())

    async def _compare(self, dc: str) -> None:
        if wrong := await self._names(dc) ^ self._expected:
            raise NoResponse(f"{dc} lacks the last write of {sorted(wrong)}")

    async def _check_kept(self, wrong_primary: str) -> None:
        for dc in others(wrong_primary):
            await self._federation.insist(dc, "GET", f"/v1/catalog/nodes?dc={wrong_primary}")
        await self._federation.sleep(WAIT_SECONDS)
        for dc in others(wrong_primary):
            try:
                await self._compare(dc)
            except NoResponse as error:
                raise InvariantViolated("writes_are_not_undone", str(error)) from None

"""
An operator promotes datacenters, undoes promotions, builds empty primaries and replaces lost ones, in any order.

No acknowledged write may be undone without a confirmation, and an orderly promotion needs none. Each write is
replicated before the next step, since the manual says that late changes are lost. L{LastingData} has the rules for
tokens and copied keys.
"""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from random import Random
from uuid import UUID

from simulation.agents import TOKEN
from simulation.agents_clients import DATACENTER
from simulation.agents_kv_replication import COPYING
from simulation.datacenters.federation import DATACENTERS, NoResponse, SimulatedFederation, others
from simulation.datacenters.lasting_data import LAST_COPIES, LastingData
from simulation.invariants import InvariantViolated

#: What the operator can do, and how many such steps a world has.
STEPS, STEP_COUNT = ("promote", "promote", "undo", "rebuild", "lose"), 3
#: So long the datacenters have for copying from a wrong primary.
WAIT_SECONDS = 10.0
#: So long they have for what no request shows: the tokens of a datacenter without token replication.
SETTLE_SECONDS = 5.0
#: The scheduled snapshots of a datacenter that will be lost. Its replacement takes two during L{WAIT_SECONDS}.
SCHEDULE = {"interval": "4s", "retain": 1}
_ENTRIES = "/v1/config/service-defaults"
_CONFIRM = "/v1/txconsul/datacenter/confirm-primary"


class ChangingPrimaries:
    """The last phase of a world. It begins and ends with datacenters that have the same data."""

    def __init__(
        self, federation: SimulatedFederation, rng: Random, trace: Callable[[str], None], backups: str
    ) -> None:
        """@param backups: an empty folder for scheduled snapshots."""
        self._backups = Path(backups)
        self._data = LastingData(federation)
        self._federation = federation
        self._rng = rng
        self._trace = trace
        #: The names of the config entries after all acknowledged writes.
        self._expected: frozenset[str] = frozenset()

    async def run(self) -> None:
        """@raise InvariantViolated: a write was undone, or replication did not continue."""
        federation = self._federation
        self._expected = await self._names(federation.primary)
        for dc in sorted(federation.lost):
            await self._data.note_keys()
            for agent in federation.agents[dc][len(federation.servers[dc]) :]:
                agent.start()
            await self._replace(dc, federation.primary)
            federation.lost.remove(dc)
            await self._check_copies(dc)
            await federation.insist(dc, "PUT", "/v1/snapshot", federation.archives[dc])
        await self._write(DATACENTERS)
        for step in self._rng.choices(STEPS, k=STEP_COUNT):
            self._trace(f"*> {step}")
            await getattr(self, f"_{step}")()
            await self._write(DATACENTERS)
            await self._data.check_tokens()

    async def _promote(self, heir: str = "") -> None:
        """
        Move the primary. It is written before the others follow it. The old one then withdraws its exports.

        The peer never connects: streams are not replicated and do not depend on the primary.
        """
        federation, old = self._federation, self._federation.primary
        await federation.insist(old, "POST", "/v1/peering/token", {"PeerName": "peer"})
        services = [{"Name": "near", "Consumers": [{"Peer": "peer"}]}]
        exports = {"Kind": "exported-services", "Name": "default", "Services": services}
        await federation.insist(old, "PUT", "/v1/config", exports)
        heir = federation.primary = heir or self._rng.choice(others(old))
        await self._set_primary([heir], heir)
        await self._write([heir])
        await self._set_primary(others(heir), heir)
        await federation.insist(old, "DELETE", "/v1/config/exported-services/default")
        await federation.insist(old, "DELETE", "/v1/peering/peer")

    async def _lose(self) -> None:
        """
        Lose the primary. Promote a secondary, change the other one and build the lost one anew, in any order. Then
        restore its last scheduled snapshot there, or promote it and confirm that its keys are lost.
        """
        federation, old = self._federation, self._federation.primary
        await self._data.note_keys()
        archive = await self._scheduled_archive(old)
        for server in federation.servers[old]:
            server.kill()
        self._data.give_up_tokens(old)
        heir, third = self._rng.sample(others(old), 2)
        federation.primary = heir
        steps = [partial(self._restart, heir), partial(self._restart, third), partial(self._replace, old)]
        for step in self._rng.sample(steps, len(steps)):
            await step(heir)
            await federation.sleep(self._rng.choice((0.0, SETTLE_SECONDS)))
        await self._check_copies(old)
        if not archive.exists():
            raise InvariantViolated(LAST_COPIES, f"the new {old} has deleted the last archive of the lost one")
        for server in federation.servers[old]:
            del server.configuration["snapshot_agent"]  # with its next start, since each snapshot costs CPU time
        await self._write(DATACENTERS)
        if old != DATACENTER or self._rng.random() < 0.5:
            await federation.insist(old, "PUT", "/v1/snapshot", archive.read_bytes())
            return
        await self._promote(old)
        await self._check_copies(old)
        self._trace(f"*> {COPYING} confirms {old}")
        await federation.insist(COPYING, "PUT", _CONFIRM)
        self._data.give_up_tokens(COPYING)
        await federation.insist(old, "PUT", "/v1/kv/shared/first", "again")

    async def _scheduled_archive(self, dc: str) -> Path:
        """Give a datacenter scheduled snapshots, and return the last archive when there is one."""
        folder = self._backups / str(len([*self._backups.iterdir()]))
        folder.mkdir()
        for server in self._federation.servers[dc]:
            server.configuration["snapshot_agent"] = {"snapshot": SCHEDULE, "local_storage": {"path": str(folder)}}
        await self._set_primary([dc], dc)

        async def require_archive() -> None:
            if not any(folder.glob("*.snap")):
                raise NoResponse(f"{dc} has no scheduled snapshot")

        await self._federation.eventually("operator_succeeds", require_archive)
        return max(folder.glob("*.snap"))

    async def _check_copies(self, empty: str) -> None:
        """Check the copied keys, after their datacenter had time to reach an empty one."""
        if empty != COPYING:
            await self._federation.insist(COPYING, "GET", f"/v1/status/leader?dc={empty}")
        await self._federation.sleep(WAIT_SECONDS)
        if empty != COPYING:
            await self._data.check_keys()

    async def _undo(self) -> None:
        """Promote a secondary without the old primary, and go back. Then confirm that, or keep the promotion."""
        federation, old, before = self._federation, self._federation.primary, self._expected
        deleted = [*self._data.deleted]
        heir = federation.primary = self._rng.choice(others(old))
        await self._set_primary(others(old), heir)
        await self._write(others(old))
        await self._set_primary(others(old), old)
        await self._check_kept(old)
        if self._rng.random() < 0.5:
            await self._set_primary([heir], heir)
            await self._set_primary(others(heir), heir)
            return
        federation.primary, self._expected, self._data.deleted = old, before, deleted
        for dc in others(old):
            self._trace(f"*> {dc} confirms {old}")
            await federation.insist(dc, "PUT", _CONFIRM)
        self._data.give_up_tokens(heir)

    async def _rebuild(self) -> None:
        """Make any datacenter an empty primary of the others. Then give it its role and its snapshot back."""
        federation, dc = self._federation, self._rng.choice(DATACENTERS)
        archive = (await federation.insist(dc, "GET", "/v1/snapshot")).body
        await self._replace(dc, dc)
        await self._set_primary(others(dc), dc)
        await self._check_kept(dc)
        await self._set_primary(DATACENTERS, federation.primary)
        await federation.insist(dc, "PUT", "/v1/snapshot", archive)

    async def _set_primary(self, datacenters: Sequence[str], primary: str) -> None:
        """Restart the servers of datacenters with a setting, in any order."""
        for dc in self._rng.sample(datacenters, len(datacenters)):
            await self._restart(dc, primary)

    async def _replace(self, dc: str, primary: str) -> None:
        """Start the servers of a datacenter with empty disks."""
        self._trace(f"*> {dc} is built anew")
        for server in self._federation.servers[dc]:
            server.kill()
            server.rebuild(str(UUID(bytes=self._rng.randbytes(16), version=4)))
        await self._restart(dc, primary)

    async def _restart(self, dc: str, primary: str) -> None:
        """Restart a datacenter. A primary gets the initial management token, since it may have no tokens."""
        self._trace(f"*> {dc} starts with the primary {primary}")
        before = self._federation.servers[dc][0].configuration["primary_datacenter"]
        self._federation.was_promoted_back |= dc == primary == DATACENTERS[0] != before
        for server in self._federation.servers[dc]:
            server.kill()
            server.configuration["primary_datacenter"] = primary
            if dc == primary and isinstance(acl := server.configuration.get("acl"), dict):
                acl["tokens"]["initial_management"] = TOKEN
            server.start()
        await self._federation.insist(dc, "GET", "/v1/status/leader")

    async def _write(self, datacenters: Sequence[str]) -> None:
        """Create or delete an entry and change tokens in the primary, and wait until these datacenters have that."""
        federation, name = self._federation, f"changing-{self._rng.randrange(2)}"
        await federation.sleep(SETTLE_SECONDS)
        if name in self._expected:
            await federation.insist(federation.primary, "DELETE", f"{_ENTRIES}/{name}")
        else:
            await federation.insist(federation.primary, "PUT", "/v1/config", {"Kind": "service-defaults", "Name": name})
        self._expected ^= {name}
        await self._data.change_tokens()
        for dc in datacenters:
            await federation.eventually("federation_converges", self._compare, dc)
        await federation.sleep(SETTLE_SECONDS)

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

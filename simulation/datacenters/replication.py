"""Changes the replicated data of a simulated federation, and compares it between the datacenters."""

import json
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from simulation.agents import TOKEN
from simulation.agents_clients import DATACENTER
from simulation.agents_kv_replication import COPYING
from simulation.datacenters.clients import FederationClient, RequestOutcome
from simulation.datacenters.federation import NoResponse, SimulatedFederation
from simulation.invariants import InvariantViolated
from txconsul.testing.memory_agent import MemoryAgent

if TYPE_CHECKING:
    from simulation.datacenters.world import DatacentersWorld

#: The longest wait of a write through a secondary for its replication, and a second for the write itself.
WRITE_SECONDS = 3.0
#: The lists of replicated objects.
_ENTRY_LISTS = ("/v1/config/service-defaults", "/v1/config/service-intentions")
_ACL_LISTS = ("/v1/acl/policies", "/v1/acl/roles")
_TOKEN_LIST = "/v1/acl/tokens"
#: Fields that differ between datacenters.
_LOCAL_FIELDS = ("CreateIndex", "ModifyIndex")


class ReplicatedWriter(FederationClient):
    """Writes and deletes what is replicated. What it writes through a secondary must be usable there at once."""

    name = "writer"
    pause = 4.0

    def __init__(self, world: DatacentersWorld, dc: str) -> None:
        super().__init__(world, dc)
        #: The paths of the ACL objects that it has created.
        self._created: list[str] = []

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        writes = [self._write_entry, self._write_entry, self._delete_entry, self._change_key]
        if self._federation.has_acls:
            writes += [self._create_token, self._create_token, self._create_policy_or_role, self._change_acl_object]
        await self._rng.choice(writes)(self._any_agent(), self._world.next_value())

    async def _write_entry(self, agent: MemoryAgent, value: str) -> None:
        kind, name = self._any_entry()
        entry: dict[str, object] = {"Kind": kind, "Name": name, "Meta": {"value": value}}
        if kind == "service-intentions":
            entry["Sources"] = [{"Name": "web", "Action": self._rng.choice(("allow", "deny"))}]
        written = await self._http(agent, "PUT", "/v1/config", entry)
        if written.status == 200:
            read = await self._http(agent, "GET", f"/v1/config/{kind}/{name}")
            self._check_usable(written, read, f'"{value}"' in read.text)

    async def _delete_entry(self, agent: MemoryAgent, _: str) -> None:
        await self._http(agent, "DELETE", "/v1/config/{}/{}".format(*self._any_entry()))

    def _any_entry(self) -> tuple[str, str]:
        """The kind and the name of an entry that only this client writes."""
        return self._rng.choice(("service-defaults", "service-intentions")), f"{self._dc}-{self._rng.randrange(2)}"

    async def _change_key(self, agent: MemoryAgent, value: str) -> None:
        target = f"/v1/kv/shared/{self._rng.randrange(3)}?dc={DATACENTER}"
        await self._http(agent, self._rng.choice(("PUT", "PUT", "DELETE")), target, value)

    async def _create_token(self, agent: MemoryAgent, value: str) -> None:
        written = await self._http(agent, "PUT", "/v1/acl/token", {"Policies": [{"Name": "users"}]})
        if written.status == 200:
            token = json.loads(written.text)
            self._created.append(f"/v1/acl/token/{token['AccessorID']}")
            used = await self._http(agent, "PUT", "/v1/kv/local", value, token["SecretID"])
            self._check_usable(written, used, used.status == 200)

    async def _create_policy_or_role(self, agent: MemoryAgent, value: str) -> None:
        path = self._rng.choice(("/v1/acl/policy", "/v1/acl/role"))
        written = await self._http(agent, "PUT", path, {"Name": value})
        if written.status == 200:
            self._created.append(f"{path}/{json.loads(written.text)['ID']}")

    async def _change_acl_object(self, agent: MemoryAgent, value: str) -> None:
        if self._created:
            path = self._rng.choice(self._created)
            body = {"Description": value} if "token" in path else {"Name": value}
            await self._http(agent, self._rng.choice(("PUT", "DELETE")), path, body)

    def _check_usable(self, written: RequestOutcome, used: RequestOutcome, is_usable: bool) -> None:
        troubles, dc = self._troubles, self._dc
        if troubles.is_undisturbed(written.since, dc, troubles.primary_of(dc)) and not self._faults.replaces_data:
            self._require_success("writes_are_usable_at_once", written, WRITE_SECONDS)
            self._require("writes_are_usable_at_once", is_usable, used, f"it was written before: {written}")


async def check_nothing_is_wiped(federation: SimulatedFederation, dc: str) -> None:
    """@raise InvariantViolated: a secondary has lost something that it had replicated at the start."""
    targets = ["/v1/config/service-defaults/first"]
    targets += ["/v1/acl/policy/name/users"] if federation.has_acls else []
    targets += ["/v1/kv/copied/first"] if dc == COPYING else []
    for target in targets:
        try:
            response = await federation.send(federation.servers[dc][0], "GET", target, token=TOKEN)
        except NoResponse:
            continue
        if response.status == 404 or (response.status == 403 and federation.stores_tokens(dc)):
            raise InvariantViolated("empty_primary_wipes_nothing", f"{dc} has lost {target}: {response.text}")


async def check_replicated(federation: SimulatedFederation) -> None:
    """@raise NoResponse: a secondary's replicated data differs from the primary's."""
    primary = federation.primary
    secondaries = [dc for dc in federation.living if dc != primary]
    lists = [*_ENTRY_LISTS, *((*_ACL_LISTS, _TOKEN_LIST) if federation.has_acls else ())]
    for target in lists:
        expected = await _rows(federation, primary, target)
        for dc in secondaries:
            if target != _TOKEN_LIST or federation.replicates_tokens[dc]:
                _compare(f"{target} in {dc}", await _rows(federation, dc, target), expected)
    if DATACENTER in federation.living:
        source = await _rows(federation, DATACENTER, "/v1/kv/shared/?recurse")
        copies = await _rows(federation, COPYING, "/v1/kv/copied/?recurse")
        _compare("the copied keys", {row.replace('"copied/', '"shared/') for row in copies}, source)


async def _rows(federation: SimulatedFederation, dc: str, target: str) -> set[str]:
    rows = (await federation.ask(federation.servers[dc][0], "GET", target)).json()
    return {json.dumps({name: row[name] for name in sorted(row) if name not in _LOCAL_FIELDS}) for row in rows}


def _compare(what: str, actual: set[str], expected: set[str]) -> None:
    if actual != expected:
        raise NoResponse(f"{what}: {sorted(expected - actual)} is missing, {sorted(actual - expected)} is extra")


async def check_applied_once(
    federation: SimulatedFederation, sessions: Mapping[str, Iterable[str]], restored: str
) -> None:
    """
    @param sessions: for each datacenter, the names of the sessions whose creation was confirmed.
    @param restored: a datacenter that has lost its sessions by a restore.
    @raise InvariantViolated: a write was applied twice, or a confirmed one is missing.
    """
    for dc in federation.living:
        counts = Counter(row["Name"] for row in (await federation.insist(dc, "GET", "/v1/session/list")).json())
        wrong = [name for name, count in counts.items() if count > 1]
        wrong += [name for name in sessions[dc] if name not in counts and dc != restored]
        if wrong:
            text = f"{dc} has {counts[wrong[0]]} sessions with the name {wrong[0]}"
            raise InvariantViolated("writes_are_applied_once", text)

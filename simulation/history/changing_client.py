"""A client that changes config entries and ACL objects, and checks the history of each server."""

import json
from collections import Counter
from collections.abc import Callable, Iterable
from random import Random
from typing import Any
from uuid import UUID

from simulation.agents_clients import ClientWorld, Lost, TargetAgent, WorkloadClient
from simulation.invariants import InvariantViolated

#: The start of each secret that the client writes.
_SECRET = "5ec2e700"
#: The share of steps that make a server take a snapshot, from which it starts the next time.
_SNAPSHOT_SHARE = 0.1


class ChangingClient(WorkloadClient):
    """Creates, updates and deletes one object after the other. After a lost request, it leaves that object."""

    name = "changing"

    def __init__(
        self, world: ClientWorld, number: int, rng: Random, servers: Callable[[], Iterable[TargetAgent]], has_acls: bool
    ) -> None:
        """@param servers: returns those of the datacenter."""
        super().__init__(world, number, rng)
        self._servers = servers
        self._kinds = ["service-defaults", *(["policy", "token"] if has_acls else [])]
        #: The kind, the ID and the action of each acknowledged change.
        self._acknowledged: list[tuple[str, str, str]] = []

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        if self._rng.random() < _SNAPSHOT_SHARE:
            await self.request("GET", "/v1/snapshot?stale")
        kind, name = self._rng.choice(self._kinds), f"changed-{self._world.next_value()}"
        secret = _SECRET + str(UUID(int=self._rng.getrandbits(128)))[len(_SECRET) :]
        if kind == "service-defaults":
            id, entry = name, {"Kind": kind, "Name": name, "Meta": {"password": secret}}
            for action, protocol in ("create", "tcp"), ("update", "http"):
                await self._write("PUT", "/v1/config", entry | {"Protocol": protocol})
                self._acknowledged.append((kind, id, action))
            path = f"/v1/config/{kind}/{name}"
        else:
            fields = {"Name": name} if kind == "policy" else {"SecretID": secret}
            created = await self._write("PUT", f"/v1/acl/{kind}", fields)
            id = created.get("ID") or created["AccessorID"]
            self._acknowledged.append((kind, id, "create"))
            await self._write("PUT", path := f"/v1/acl/{kind}/{id}", fields | {"Description": name})
            self._acknowledged.append((kind, id, "update"))
        await self._write("DELETE", path, None)
        self._acknowledged.append((kind, id, "delete"))

    async def _write(self, method: str, path: str, body: object) -> Any:
        response = await self.request(method, path, b"" if body is None else json.dumps(body).encode())
        if response.status != 200:  # an agent has repeated a deletion
            raise Lost
        return json.loads(response.body)

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}."""
        rows = await self._read("consistent", None)
        counts = Counter((row["Kind"], row["ID"], row["Action"]) for row in rows)
        for change in self._acknowledged:
            if counts[change] != 1:
                raise InvariantViolated("changes_have_one_row", f"{change} has {counts[change]} rows", (self.client,))
        if _SECRET in json.dumps(rows):
            raise InvariantViolated("history_has_no_secret", "the leader's history has a secret", (self.client,))
        for server in self._servers():
            own = await self._read("stale", server)
            if own[: len(rows)] != rows[: len(own)]:
                raise InvariantViolated("histories_are_equal", f"{server.name} has other rows", (server.name,))
            if len(own) < len(rows):  # it is still catching up
                raise Lost

    async def _read(self, mode: str, agent: TargetAgent | None) -> list[Any]:
        """Return all rows, the oldest first."""
        response = await self.request("GET", f"/v1/txconsul/history?limit=0&content=true&{mode}", agent=agent)
        return [*reversed(json.loads(response.body)["Changes"])]

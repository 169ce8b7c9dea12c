"""
A client of agents in two datacenters, one of which copies keys from the other, and the check of the copies.

Only this client writes these keys, one request after the other, so it knows what the source has. A key with a request
whose outcome is unknown is not written again. Copies never return to an earlier value, and after the faults they are
equal to the source.
"""

from base64 import b64decode
from random import Random

from simulation.agents_clients import DATACENTER, ClientWorld, Lost, NoEffect, WorkloadClient
from simulation.invariants import InvariantViolated

#: The datacenter with the copies.
COPYING = "dc2"
#: The configuration of its servers.
REPLICATION: dict[str, object] = {
    "kv_replication": [
        {
            "prefix": "shared/",
            "destination": "copied/",
            "source_datacenter": DATACENTER,
            "exclude": ["shared/own/"],
        }
    ]
}
#: The most keys at a time.
KEYS_MAX = 12
#: After the faults, the copies are compared so many times for each write. The servers need a moment to follow it.
CHECKS_PER_WRITE = 10


class Replicated(WorkloadClient):
    """Writes keys in one datacenter, and checks their copies in the other one."""

    name = "replicated"

    def __init__(self, world: ClientWorld, number: int, rng: Random) -> None:
        super().__init__(world, number, rng)
        #: Value and flags of the keys that the source has.
        self._source: dict[str, tuple[str, int]] = {}
        #: Keys with an unknown state.
        self._uncertain: set[str] = set()
        #: Excluded keys beside the copies.
        self._own: set[str] = set()
        #: The number of the newest value that was seen of each copy.
        self._seen: dict[str, int] = {}
        self._keys_created = 0
        self._checks = 0

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        rng, choice = self._rng, self._rng.random()
        if choice < 0.5:
            await self._write()
        elif choice < 0.65 and self._source:
            await self._delete(rng.choice(sorted(self._source)))
        elif choice < 0.75:
            await self._write_to_destination()
        elif self._source:
            await self._read_copy(rng.choice(sorted(self._source)))

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}. A write makes the servers compare all keys."""
        self._checks += 1
        if self._checks % CHECKS_PER_WRITE == 1:
            await self._write()
        await self.compare()

    async def compare(self) -> None:
        """
        Compare the source with what was written, and the copies with the source.

        @raise Lost: the copies are not equal yet.
        """
        source, copies = await self._read_all("shared/", DATACENTER), await self._read_all("copied/", COPYING)
        known = {name: row for name, row in source.items() if name not in self._uncertain}
        if known != self._source:
            text = f"the source has {known}, but {self._source} was written"
            raise InvariantViolated("source_has_what_was_written", text, (self.client,))
        excluded = {name for name in copies if name.startswith("own/")}
        if not excluded >= self._own:
            text = f"excluded keys were deleted: {self._own - excluded}"
            raise InvariantViolated("excluded_keys_stay", text, (self.client,))
        if {name: row for name, row in copies.items() if name not in excluded} != source:
            raise Lost

    # ---- requests ----

    async def _write(self) -> None:
        rng, value = self._rng, self._world.next_value()
        if (len(self._source) < KEYS_MAX and rng.random() < 0.5) or not self._source:
            self._keys_created += 1
            name = f"{self._keys_created}"
        else:
            name = rng.choice(sorted(self._source))
        flags = rng.randrange(3)
        await self._change(name, "PUT", f"/v1/kv/shared/{name}?flags={flags}", value)
        self._source[name] = value, flags

    async def _delete(self, name: str) -> None:
        await self._change(name, "DELETE", f"/v1/kv/shared/{name}")

    async def _change(self, name: str, method: str, target: str, body: str = "") -> None:
        """Change a key of the source. Until the request has succeeded, its state is unknown."""
        before = self._source.pop(name, None)
        self._uncertain.add(name)
        try:
            await self.request(method, target, body)
        except NoEffect:
            if before is not None:
                self._source[name] = before
            self._uncertain.discard(name)
            raise
        self._uncertain.discard(name)

    async def _write_to_destination(self) -> None:
        """Write to the datacenter with the copies: an excluded key, which stays, or one that is deleted or undone."""
        rng = self._rng
        name = rng.choice(("own/a", "own/b", "stray"))
        await self.request("PUT", f"/v1/kv/copied/{name}", "beside", datacenter=COPYING)
        if name.startswith("own/"):
            self._own.add(name)

    async def _read_copy(self, name: str) -> None:
        response = await self.request("GET", f"/v1/kv/copied/{name}?consistent", datacenter=COPYING)
        if response.status == 404:
            return
        (row,) = response.json()
        number = int(b64decode(row["Value"]).decode().removeprefix("v"))
        if number < self._seen.get(name, 0):
            text = f"the copy of {name} has v{number} after v{self._seen[name]}"
            raise InvariantViolated("copies_do_not_go_back", text, (self.client,))
        self._seen[name] = number

    async def _read_all(self, prefix: str, datacenter: str) -> dict[str, tuple[str, int]]:
        response = await self.request("GET", f"/v1/kv/{prefix}?recurse&consistent", datacenter=datacenter)
        rows = response.json() if response.status == 200 else []
        return {row["Key"].removeprefix(prefix): (b64decode(row["Value"]).decode(), row["Flags"]) for row in rows}

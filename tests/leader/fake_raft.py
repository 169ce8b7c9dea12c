"""A Raft group for tests of the leader's jobs."""

from types import SimpleNamespace

from twisted.internet.defer import Deferred, fail, succeed

from txconsul.errors import Unavailable
from txconsul.raft.stats import Stats
from txconsul.records.raft.log import Configuration, Server, Suffrage

UP_TO_DATE = Stats(0.0, 3, 100)


class Raft:
    """A group with the leader C{a}. Its changes are committed immediately."""

    id = leader_id = "a"
    term = UP_TO_DATE.last_term
    is_running = is_leader = True

    def __init__(self, voters: str, nonvoters: str = "") -> None:
        self.core = SimpleNamespace(log=SimpleNamespace(last=UP_TO_DATE.last_index, last_term=UP_TO_DATE.last_term))
        self.responding: set[str] = set()
        self.core.responding = lambda now: self.responding
        self.servers = dict.fromkeys(voters, Suffrage.VOTER) | dict.fromkeys(nonvoters, Suffrage.NONVOTER)
        self.addresses: dict[str, str] = {}
        self.successors: list[str] = []
        self.broken = False

    def last_contact(self) -> float:
        """This server is the leader."""
        return 0.0

    @property
    def configuration(self) -> Configuration:
        """Return the members."""
        found = [
            Server(id=id, address=self.addresses.get(id, f"{id}:8300"), suffrage=how)
            for id, how in self.servers.items()
        ]
        return Configuration(servers=tuple(found))

    def _change(self, id: str, how: Suffrage | None, address: str = "") -> Deferred[int]:
        self.addresses[id] = address
        if self.broken:
            return fail(Unavailable("another change is under way"))
        if how is None:
            del self.servers[id]
        else:
            self.servers[id] = how
        return succeed(1)

    def add_voter(self, id: str, address: str) -> Deferred[int]:
        """Add a voter."""
        return self._change(id, Suffrage.VOTER, address)

    def add_nonvoter(self, id: str, address: str) -> Deferred[int]:
        """Add a non-voter."""
        return self._change(id, Suffrage.NONVOTER, address)

    def remove(self, id: str) -> Deferred[int]:
        """Remove a server."""
        return self._change(id, None)

    def transfer_leadership(self, id: str) -> Deferred[None]:
        """Record the successor, and stay the leader."""
        self.successors.append(id)
        return succeed(None)

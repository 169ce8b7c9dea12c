"""
The members of a Raft group, and how membership changes: one server at a time.

A configuration entry takes effect as soon as it is in the log, committed or not (Raft 6; dissertation 4.1). When it is
truncated, the previous configuration takes effect again. Any majority of the old configuration overlaps with any
majority of the new one if they differ in one voter, so only one change may be uncommitted.

Non-voters receive the log but have no vote (dissertation 4.2.1). hashicorp/raft still defines I{staging} servers but no
longer creates them; they count as non-voters.

Departure: joint consensus, as in the paper, is not used. hashicorp/raft does not use it either.
"""

from __future__ import annotations

from txconsul.errors import RequestRefused
from txconsul.raft.log import RaftLog
from txconsul.records.codec import gomsgpack
from txconsul.records.raft.log import Configuration, Entry, EntryType, Server, Suffrage

#: The log is searched for configurations in batches of this many entries and bytes.
SCAN_ENTRIES = 1024
SCAN_BYTES = 4 << 20


def read_configuration(entry: Entry) -> Configuration | None:
    """
    Return the configuration that an entry holds, or None for any other entry.

    @raise Corrupt: its bytes are damaged.
    """
    if entry.type != EntryType.CONFIGURATION:
        return None
    return gomsgpack.decode(Configuration, entry.data or b"")


# ---- changes, as hashicorp/raft makes them ----


def _with_server(configuration: Configuration, server: Server) -> Configuration:
    """Replace the server with the same id, or append C{server}."""
    servers = tuple(server if other.id == server.id else other for other in configuration.servers)
    if all(other.id != server.id for other in configuration.servers):
        servers += (server,)
    return check(Configuration(servers=servers))


def with_voter(configuration: Configuration, id: str, address: str) -> Configuration:
    """Add C{id} as a voter, promote it, or change its address."""
    return _with_server(configuration, Server(suffrage=Suffrage.VOTER, id=id, address=address))


def with_nonvoter(configuration: Configuration, id: str, address: str) -> Configuration:
    """Add C{id} as a non-voter, or change its address. A voter remains a voter."""
    suffrage = next((server.suffrage for server in configuration.servers if server.id == id), Suffrage.NONVOTER)
    if suffrage != Suffrage.VOTER:
        suffrage = Suffrage.NONVOTER
    return _with_server(configuration, Server(suffrage=suffrage, id=id, address=address))


def with_demotion(configuration: Configuration, id: str) -> Configuration:
    """Make C{id} a non-voter."""
    for server in configuration.servers:
        if server.id == id:
            return _with_server(configuration, Server(suffrage=Suffrage.NONVOTER, id=id, address=server.address))
    raise RequestRefused(f"server {id!r} is not in the configuration")


def without(configuration: Configuration, id: str) -> Configuration:
    """Remove C{id}. Without such a server nothing changes."""
    return check(Configuration(servers=tuple(server for server in configuration.servers if server.id != id)))


def check(configuration: Configuration) -> Configuration:
    """
    Return the configuration if it is valid.

    @raise RequestRefused: an id or address is empty or not unique, or there is no voter.
    """
    ids = [server.id for server in configuration.servers]
    addresses = [server.address for server in configuration.servers]
    if not all(ids) or not all(addresses):
        raise RequestRefused("a server needs both an id and an address")
    for name, values in (("id", ids), ("address", addresses)):
        if len(set(values)) != len(values):
            raise RequestRefused(f"two servers with the same {name} in the configuration")
    if all(server.suffrage != Suffrage.VOTER for server in configuration.servers):
        raise RequestRefused("need at least one voter in the configuration")
    return configuration


def voters_of(configuration: Configuration) -> frozenset[str]:
    """The ids of the voters."""
    return frozenset(server.id for server in configuration.servers if server.suffrage == Suffrage.VOTER)


class Membership:
    """
    The configurations in the log, oldest first. The last one is in effect.

    @ivar latest: the configuration in effect, from the entry C{latest_index}.
    @ivar voters: ids of its voters.
    """

    def __init__(self, configuration: Configuration, index: int) -> None:
        self._history: list[tuple[int, Configuration]] = [(index, configuration)]
        self._committed = index
        self._use()

    def _use(self) -> None:
        self.latest_index, self.latest = self._history[-1]
        self._servers = {server.id: server for server in self.latest.servers}
        self.voters = voters_of(self.latest)

    # ---- the configuration in effect ----

    def __contains__(self, id: str) -> bool:
        return id in self._servers

    def is_empty(self) -> bool:
        """Whether there is no configuration yet: the server waits until a leader adds it."""
        return not self._servers

    def is_voter(self, id: str) -> bool:
        """Whether C{id} has a vote."""
        return id in self.voters

    def may_stand(self, id: str) -> bool:
        """
        Whether C{id} may stand for election: it is a voter, or was one before the change that is not committed yet. In
        the second case C{id} may be the only server with that entry, so only C{id} can commit it (dissertation 4.2.2).
        """
        if self.is_voter(id):
            return True
        return self.changing and any(
            server.id == id and server.suffrage == Suffrage.VOTER
            for _, configuration in self._history[-2:]
            for server in configuration.servers
        )

    def is_alone(self, id: str) -> bool:
        """Whether C{id} is the only voter, and so a majority by itself."""
        return len(self.voters) == 1 and id in self.voters

    def others(self, id: str) -> list[str]:
        """Ids of all members except C{id}, voters or not."""
        return [member_id for member_id in self._servers if member_id != id]

    def address(self, id: str) -> str:
        """The address of C{id}, or empty if it is not a member."""
        server = self._servers.get(id)
        return server.address if server is not None else ""

    def was_always_alone(self, id: str) -> bool:
        """
        Whether C{id} is the only voter in every configuration that is kept. Otherwise another server may still lead
        until its lease ends or until the change that made C{id} the only voter is committed.
        """
        earlier = (server for _, configuration in self._history for server in configuration.servers)
        return self.is_alone(id) and all(server.suffrage != Suffrage.VOTER or server.id == id for server in earlier)

    def was_voter(self, id: str) -> bool:
        """Return whether C{id} is a voter in any configuration that is kept."""
        return any(id in voters_of(configuration) for _, configuration in self._history)

    @property
    def changing(self) -> bool:
        """Whether the latest configuration is not committed yet."""
        return self.latest_index > self._committed

    def at(self, index: int) -> tuple[int, Configuration]:
        """The configuration in effect at C{index} and the index of its entry, for a snapshot up to C{index}."""
        return max((item for item in self._history if item[0] <= index), default=self._history[0], key=lambda e: e[0])

    # ---- changes of the log ----

    def read(self, log: RaftLog) -> None:
        """
        Read the configurations in the log after its snapshot.

        @raise Corrupt: one cannot be read.
        """
        first = log.base + 1
        while first <= log.last:
            for entry in log.entries(first, SCAN_ENTRIES, SCAN_BYTES):
                configuration = read_configuration(entry)
                if configuration is not None:
                    self.append(entry.index, configuration)
                first = entry.index + 1

    def append(self, index: int, configuration: Configuration) -> None:
        """The new entry C{index} holds this configuration."""
        self._history.append((index, configuration))
        self._use()

    def truncate(self, after: int) -> bool:
        """
        Forget the configurations after the index C{after}, whose log entries were removed.

        @return: whether an earlier configuration is in effect again.
        """
        remaining = [change for change in self._history if change[0] <= after]
        if len(remaining) == len(self._history) or not remaining:
            return False
        self._history = remaining
        self._use()
        return True

    def commit(self, index: int) -> bool:
        """
        Note that the log entries up to C{index} are committed.

        @return: whether this committed the latest configuration.
        """
        was_changing = self.changing
        self._committed = max(self._committed, index)
        return was_changing and not self.changing

    def compacted(self, index: int) -> None:
        """Drop the configurations before the one in effect at C{index}."""
        keep = self.at(index)[0]
        self._history = [change for change in self._history if change[0] >= keep]

    def reset(self, index: int, configuration: Configuration, committed: int) -> None:
        """Take the configuration from a snapshot."""
        self._history = [(index, configuration)]
        self._committed = max(index, committed)
        self._use()

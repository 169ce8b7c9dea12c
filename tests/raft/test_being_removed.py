"""A voter whose removal is not committed yet may be the only server that can commit it."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.core import RaftCore
from txconsul.raft.messages import PreVoteReply, RequestPreVote, Send
from txconsul.raft.timing import Timing
from txconsul.records.codec import gomsgpack
from txconsul.records.raft.log import Configuration, Entry, EntryType, Server
from txconsul.storage.memory import MemoryDisk, MemoryLogStore


def configuration(index: int, servers: str) -> Entry:
    """Return a configuration entry with these voters."""
    members = Configuration(servers=tuple(Server(id=id, address=f"{id}:8300") for id in servers))
    return Entry(index=index, term=1, type=EntryType.CONFIGURATION, data=gomsgpack.encode(members))


class BeingRemovedTests(SynchronousTestCase):
    """The group was a, b, c. The leader c has removed itself, and only a has that entry."""

    def ask(self, *entries: Entry) -> bool:
        """Return whether a votes for c."""
        log = MemoryLogStore(MemoryDisk())
        log.append(list(entries))
        core = RaftCore("a", log=log, now=0.0, rng=Random(1), timing=Timing(), term=1)
        core.take_output()
        core.receive(RequestPreVote(2, entries[-1].index, 1, 7), "c", 100.0)
        (answer,) = core.take_output()
        assert isinstance(answer, Send) and isinstance(answer.message, PreVoteReply)
        return answer.message.granted

    def test_heardUntilCommitted(self) -> None:
        """
        A server grants a pre-vote to c while the removal of c may be uncommitted. The server b may be too far behind,
        and then only c can lead.
        """
        self.assertTrue(self.ask(configuration(1, "abc"), configuration(2, "ab")))

    def test_notHeardAfterwards(self) -> None:
        """
        A server refuses a pre-vote to the removed c once its log has a later configuration, which proves that the
        removal was committed.
        """
        self.assertFalse(self.ask(configuration(1, "abc"), configuration(2, "ab"), configuration(3, "abd")))

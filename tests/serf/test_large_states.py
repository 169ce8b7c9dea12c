"""The merge of a large state: cheap if it is known, in short steps, and with all checks."""

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.counting import LineCounter
from tests.serf.large_pool import ADDRESS, LoneNode, entry, join_of
from txconsul.agent.pools.tags import LANRules
from txconsul.serf import node as serf_node
from txconsul.serf.messages import MemberStatus, PushPullState, write
from txconsul.swim.messages import MemberState, Suspect, write_message
from txconsul.swim.outputs import LogLine, NameConflict, SendPacket
from txconsul.swim.stream import STEP_ENTRIES

SIZE = 2 * STEP_ENTRIES + 10


class LargeStateTests(SynchronousTestCase):
    def setUp(self):
        self.lone = LoneNode(LANRules("dc1", "own-id", "me").refuse)
        self.node = self.lone.node
        self.entries = [entry(number) for number in range(SIZE)]
        self.lone.merge(join_of(self.entries))

    def log_of_join(self, last):
        """Merge the known entries and one more, and return the log."""
        outputs = self.lone.merge(join_of([*self.entries, last]))
        return " ".join(output.text for output in outputs if isinstance(output, LogLine))

    def test_knownTagsAreNotDecoded(self):
        """Merging a state whose members are all known decodes none of their tags."""
        decoded = []
        self.patch(serf_node, "read_tags", lambda meta: decoded.append(meta) or {})
        self.lone.merge(join_of(self.entries))
        self.assertEqual(decoded, [])

    def test_knownEntriesAreNotMerged(self):
        """When a state has one new member among known ones, only the new one is processed as an alive message."""
        merged = []
        self.patch(self.node.swim.membership, "alive", lambda message, now: merged.append(message.node))
        self.lone.merge(join_of([*self.entries, entry(SIZE)]))
        self.assertEqual(merged, [f"app-{SIZE}"])

    def test_newMemberWithKnownID(self):
        """
        A new member at the end of a large state is logged as a conflict if it has the node ID of the first member,
        although the two are checked in different steps.
        """
        self.assertIn("with member 'app-0'", self.log_of_join(entry(SIZE, id=f"{0:036}")))

    def test_idOfMemberThatLeft(self):
        """A new member may have the node ID of a member that has left in the same state: nothing is logged."""
        self.entries[0] = replace(self.entries[0], state=int(MemberState.LEFT))
        self.assertEqual(self.log_of_join(entry(SIZE, id=f"{0:036}")), "")

    def test_knownNameOfAnotherDatacenter(self):
        """An entry with a known member's name but another datacenter is logged as being in the wrong datacenter."""
        self.entries.pop()
        self.assertIn("wrong datacenter", self.log_of_join(entry(SIZE - 1, dc="dc2")))

    def test_newIncarnation(self):
        """A known member's entry with a higher incarnation updates that member's tags."""
        self.entries[-1] = replace(entry(SIZE - 1, rack="2"), incarnation=2)
        self.lone.merge(join_of(self.entries))
        self.assertEqual(self.node.members.get(f"app-{SIZE - 1}").tags["rack"], "2")

    def test_otherAddress(self):
        """Entries that give known members another port or IP address each cause a L{NameConflict}."""
        self.entries[:2] = replace(self.entries[0], port=1), replace(self.entries[1], addr=bytes([127, 0, 0, 3]))
        outputs = self.lone.merge(join_of(self.entries))
        self.assertEqual([one.known.name for one in outputs if isinstance(one, NameConflict)], ["app-0", "app-1"])

    def test_ownEntryOfEarlierRun(self):
        """A node refutes its own entry of an earlier run in a large state, although only the tags differ."""
        me = self.node.swim.me
        self.log_of_join(replace(entry(SIZE), name="me", addr=me.addr, incarnation=me.incarnation))
        self.assertEqual(self.node.swim.me.incarnation, me.incarnation + 1)

    def test_confirmsSuspicion(self):
        """An entry that repeats a known suspicion counts as a confirmation, which is sent on."""
        self.node.receive(Suspect(from_="app-1", incarnation=1, node="app-0"), ADDRESS, self.lone.now)
        outputs = self.lone.merge(join_of([replace(entry(0), state=int(MemberState.SUSPECT))])) + self.lone.run(0.2)
        sent = b"".join(output.data for output in outputs if isinstance(output, SendPacket))
        self.assertIn(write_message(Suspect(from_="me", incarnation=1, node="app-0")), sent)

    def test_memberThatOnlySwimKnows(self):
        """The entry of a pruned member does not disturb a join."""
        self.node.members.erase("app-0")
        self.assertEqual(self.log_of_join(entry(SIZE)), "")

    def test_memberThatOnlySerfKnows(self):
        """A join logs no problem if its state has a member that SWIM has forgotten while Serf still knows it."""
        self.node.swim.members.forget([self.node.swim.members.get("app-0")])
        self.assertEqual(self.log_of_join(entry(SIZE)), "")

    def test_timesOfIntents(self):
        """After a large state is merged, the node has the Lamport time of every member in it."""
        self.assertEqual(self.node.members.l_times(), {"me": 0} | {one.name: 1 for one in self.entries})

    def test_leaveIntents(self):
        """Exactly the members that a large state lists as left get the status C{LEAVING}."""
        left = [one.name for one in self.entries[10:]]
        self.lone.merge(join_of(self.entries, left))
        self.assertEqual([one.name for one in self.node.members if one.status is MemberStatus.LEAVING], left)


@slow
class StepTests(SynchronousTestCase):
    def test_noStepHasMuchOfTheWork(self):
        """
        While a node serves a join with 2,500 known members, no turn runs as much as an eighth of the lines of Python.
        """
        lone, counter = LoneNode(LANRules("dc1", "own-id", "me").refuse), LineCounter()
        state = join_of([entry(number) for number in range(2500)])
        lone.merge(state)
        lone.node.serve(state, lone.now)
        with counter.counting():
            totals = [0, *(counter.lines for _ in lone.turns(0.1))]
        self.assertLess(max(map(int.__sub__, totals[1:], totals, strict=False)), totals[-1] / 8)

    def test_onlyLargeSerfStateIsSplit(self):
        """Serf's state is read in several steps only if it has more than C{STEP_ENTRIES} members."""
        read = LoneNode().node.swim.delegate.read_state
        for size, is_split in ((STEP_ENTRIES, False), (STEP_ENTRIES + 1, True)):
            state = PushPullState(status_l_times={f"app-{number}": 1 for number in range(size)})
            self.assertEqual(len([*read(write(state))]) > 1, is_split)

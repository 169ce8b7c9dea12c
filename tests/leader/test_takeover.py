"""The role of a datacenter, and the duties that wait for it."""

from twisted.application.service import Service
from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.leader.roles import RoleLeader, member
from tests.state.acl_commands import AccessControlled
from txconsul.errors import InvalidRequest
from txconsul.leader import takeover
from txconsul.leader.takeover import IDLE_CHECK_SECONDS, Takeover, stored_role
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.operator.metadata_keys import ORIGIN_KEY


class StoredRoleTests(SynchronousTestCase):
    """The state does not have the name of its primary."""

    def test_root(self):
        """
        C{stored_role} is true (primary) if the active CA root is the datacenter's own, and false if it is a secondary's
        copy.
        """
        self.patch(takeover, "is_of_secondary", lambda root: root.id == "copied")
        roles = [stored_role(RoleLeader().with_root(id).store, "dc1") for id in ("own", "copied")]
        self.assertEqual(roles, [True, False])

    def test_policies(self):
        """
        C{stored_role} is undecided for a state with only a policy, and says primary once the anonymous token exists
        too.
        """
        state = AccessControlled()
        state.policy(1)
        self.assertIsNone(stored_role(state.store, "dc1"))
        state.token(2, ANONYMOUS_SECRET)
        self.assertTrue(stored_role(state.store, "dc1"))

    def test_keys(self):
        """C{stored_role} is undecided for a state with only an origin, and says primary once it has data of its own."""
        self.assertIsNone(stored_role(RoleLeader().with_metadata(ORIGIN_KEY, "o").store, "dc1"))
        self.assertTrue(stored_role(RoleLeader().with_own_data().store, "dc1"))


class SharedWriteTests(SynchronousTestCase):
    def test_circle(self):
        """A write is not forwarded to a datacenter that would send it back."""
        leader = RoleLeader().with_primary("dc0")
        leader.agreement.check_shared_write(is_leader=True)
        leader.wan.append(member("b", "dc0", "dc1"))
        error = self.assertRaises(InvalidRequest, leader.agreement.check_shared_write, is_leader=True)
        self.assertIn("name each other's", str(error))

    def test_stillPrimary(self):
        """A leader that names another primary refuses writes while the setting of a voter is unknown."""
        leader = RoleLeader().with_own_data()
        leader.voter.id = "no-voter"
        error = self.assertRaises(InvalidRequest, leader.agreement.check_shared_write, is_leader=True)
        self.assertIn("is still the primary", str(error))


class _Duty(Service):
    jobs = ("job",)
    starts = 0

    def startService(self):
        super().startService()
        self.starts += 1


class TakeoverTests(SynchronousTestCase):
    def start(self, leader):
        """Gain leadership, with one duty that depends on the role."""
        service = Takeover(leader.agreement, leader.clock, lambda: succeed(None))
        self.duty = _Duty()
        self.waiting = service.after(self.duty)
        service.startService()
        self.waiting.startService()

    def test_storedPrimary(self):
        """A new secondary and a promoted one store their setting. Any other new primary must be verified first."""
        for leader, stored in (
            (RoleLeader(), "dc0"),
            (RoleLeader("dc1").with_primary("dc0"), "dc1"),
            (RoleLeader("dc1"), ""),
            (RoleLeader().with_primary("dc9"), "dc9"),
            (RoleLeader().with_own_data(), ""),
        ):
            self.start(leader)
            self.assertEqual(leader.agreement.stored(), stored)

    def test_dutyWaits(self):
        """A duty of a new role starts once, and has jobs, when the voters agree."""
        for old, new in (("dc0", "dc1"), ("dc1", "dc0")):
            leader = RoleLeader(new).with_primary(old)
            leader.voter.primary_datacenter = old
            self.start(leader)
            self.assertEqual((self.duty.starts, [*self.waiting.jobs]), (0, []))
            leader.voter.primary_datacenter = new
            leader.clock.pump([IDLE_CHECK_SECONDS] * 2)
            self.assertEqual((self.duty.starts, [*self.waiting.jobs]), (1, ["job"]))

    def test_stoppedDuty(self):
        """A later check does not start a duty that was stopped."""
        leader = RoleLeader()
        self.start(leader)
        self.waiting.stopService()
        leader.clock.advance(IDLE_CHECK_SECONDS)
        self.assertFalse(self.duty.running)

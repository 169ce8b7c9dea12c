"""A write of an ACL object that meets a restore."""

from twisted.trial.unittest import SynchronousTestCase

from tests.door.guarded import Guarded
from txconsul.api.methods.all_methods import METHODS
from txconsul.errors import ACLWriteDuringRestore
from txconsul.records.acl.objects import ACLRole
from txconsul.records.query import Context


class RestoreTests(SynchronousTestCase):
    def test_waits(self):
        """The write waits for longer than it would for a leader, and is made after the restore."""
        served = Guarded()
        served.policy(1, 'acl = "write"')
        served.consensus.refused = ACLWriteDuringRestore()
        request = METHODS["ACL.RoleSet"].request(role=ACLRole(name="a"))
        writing = served.door.call("ACL.RoleSet", request, Context(token="boss"))
        served.clock.pump([1] * 20)
        served.consensus.refused = None
        served.clock.pump([1] * 5)
        self.assertEqual(self.successResultOf(writing).name, "a")

"""When a server of a secondary datacenter without token replication looks for tokens in its own state."""

from types import SimpleNamespace
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from txconsul.agent.server import server as server_module
from txconsul.agent.server.server import ServerService


class UnknownRoleTests(SynchronousTestCase):
    def awaits_role(self, *, was_primary=None, caught_up=False, leader_known=False, seconds=0):
        self.patch(server_module, "stored_role", lambda store, datacenter: was_primary)
        status = SimpleNamespace(datacenter="dc2", caught_up=caught_up, leader_known=leader_known)
        server = Mock(context=Mock(status=status), _clock=Mock(seconds=lambda: seconds))
        return ServerService._awaits_role(server, deadline=3)

    def test_caughtUp(self):
        """A server that has caught up does not wait."""
        self.assertFalse(self.awaits_role(caught_up=True))

    def test_storedRole(self):
        """
        A server keeps waiting to learn its role if its stored state has none or that of a primary datacenter, but not
        if it has that of a secondary.
        """
        self.assertEqual([self.awaits_role(was_primary=role) for role in (None, True, False)], [True, True, False])

    def test_deadline(self):
        """After the deadline, a server waits only if it has a leader to catch up with."""
        self.assertEqual([self.awaits_role(seconds=3, leader_known=known) for known in (True, False)], [True, False])


@slow
class FormerPrimaryTests(LoggingTestCase):
    """A single server restarts with another primary datacenter, which it cannot reach."""

    def demote(self, **tokens):
        server = self.start(acl=acl(tokens=tokens))["server1"]
        server.kill()
        server.configuration |= {"primary_datacenter": "dc0", "acl": acl(tokens={})}
        server.start()
        self.cluster.advance(10)
        return server

    def test_ownToken(self):
        """The tokens of a former primary stay valid while it cannot reach the new one."""
        self.assertEqual(ask(self.demote(initial_management=ROOT), "PUT", "kv/a").status, 200)

    def test_otherToken(self):
        """A request with a token that the former primary does not know fails with C{primary-dc-down}."""
        response = ask(self.demote(initial_management=ROOT), "PUT", "kv/a", secret="other")
        self.assertIn("primary-dc-down", response.text)

    def test_neverBootstrapped(self):
        """A former primary whose ACLs were never bootstrapped reports that it has no tokens."""
        self.assertFalse(self.demote().agent.server.context.acl.has_tokens)

    def test_noPromotion(self):
        """C{GET /v1/txconsul/promotion} at a former primary says that it does not follow the new primary yet."""
        response = ask(self.demote(initial_management=ROOT), "GET", "txconsul/promotion")
        self.assertIn("dc1 does not follow dc0 yet", response.text)

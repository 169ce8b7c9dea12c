"""Deleted tokens leave nothing in memory."""

import weakref

from twisted.trial.unittest import SynchronousTestCase

from tests.door.guarded import Guarded, an_id
from txconsul.door.token_resolver import ACLNotFound
from txconsul.records.acl.objects import ACLServiceIdentity, ACLTokenBatchDeleteRequest
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.query import Context
from txconsul.state.store import Store


class DeletedTokensTests(SynchronousTestCase):
    def setUp(self):
        self.served = Guarded()

    def delete(self, number):
        self.served.write(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(an_id(number),)))

    def test_freed(self):
        """The rules of a deleted token are freed, also if it has read something that is still cached."""
        served = self.served
        served.write(Command.REGISTER, RegisterRequest(node="a", address="::1", service=NodeService(service="web")))
        decisions = []
        for number in range(100, 200):
            served.token(f"secret{number}", number, service_identities=(ACLServiceIdentity(service_name=f"s{number}"),))
            request = ServiceSpecificRequest(service_name="web")
            served.door.call("Health.ServiceNodes", request, Context(token=f"secret{number}"))
            decisions.append(weakref.ref(served.context.authorizer(f"secret{number}").decision))
            self.delete(number)
        self.assertEqual(sum(decision() is not None for decision in decisions), 0)

    def test_otherPolicyChanges(self):
        """A token keeps its parsed rules when a policy of other tokens changes."""
        decision = weakref.ref(self.served.context.authorizer("boss").decision)
        for number in range(100, 200):
            self.served.policy(number, f'key "{number}" {{ policy = "read" }}')
            self.served.token(f"secret{number}", number, policies=(number,))
            self.served.context.authorizer(f"secret{number}")
        self.assertIs(self.served.context.authorizer("boss").decision, decision())

    def test_restored(self):
        """
        After a restore, a token that the restored state lacks is refused. A token that is created later works until it
        is deleted.
        """
        self.served.context.authorizer("boss")
        self.served.store.adopt(Store())
        self.assertRaises(ACLNotFound, self.served.context.authorizer, "boss")
        self.served.token("new", 2)
        self.served.context.authorizer("new")
        self.delete(2)
        self.assertRaises(ACLNotFound, self.served.context.authorizer, "new")

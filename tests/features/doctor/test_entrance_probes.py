"""What the doctor concludes from the permissions of the DNS token and of the anonymous token."""

from types import SimpleNamespace

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.agent.tokens.dns_token import hides_all_from_dns
from txconsul.door.authorizer import ALLOW_ALL, TokenAuthorizer
from txconsul.errors import UNKNOWN_ACCESSOR
from txconsul.features.doctor.reports.entrance_probes import EntranceProbes


def reader(*resources, accessor="a"):
    """Return the permissions of a token that reads these types of resources."""
    rules = "\n".join(f'{resource}_prefix "" {{ policy = "read" }}' for resource in resources)
    return TokenAuthorizer(accessor, PolicyAuthorizer([read_rules(rules)], default=False))


def context_with(authorizer):
    """Return the context of an agent at which every token has these permissions."""
    context = Served().context
    context.token_resolver = SimpleNamespace(authorizer=lambda secret: authorizer)
    return context


class TokenTests(SynchronousTestCase):
    def test_dnsToken(self):
        """
        The DNS probe fails only for a separate DNS token whose rules are known and allow reading neither nodes nor
        prepared queries.
        """
        for dns_token, authorizer, count in (
            ("dns", reader("service"), 1),
            ("default", reader("service"), 0),
            ("dns", reader("node"), 0),
            ("dns", reader("query"), 0),
            ("dns", reader(accessor=UNKNOWN_ACCESSOR), 0),
            ("dns", ALLOW_ALL, 0),
        ):
            probes = EntranceProbes(
                SimpleNamespace(dns_addresses=["127.0.0.1:8600"]),
                context_with(authorizer),
                SimpleNamespace(default="default", dns=dns_token),
                lambda: SimpleNamespace(recursor=None),
            )
            self.assertEqual(len(self.successResultOf(Deferred.fromCoroutine(probes.failures(ALLOW_ALL)))), count)

    def test_anonymous(self):
        """Without a token, DNS finds an instance only if anyone may read both services and nodes."""
        for authorizer, hides_all in (
            (reader("service"), True),
            (reader("node"), True),
            (reader("service", "node"), False),
            (ALLOW_ALL, False),
        ):
            self.assertIs(hides_all_from_dns(context_with(authorizer), SimpleNamespace(dns="")), hides_all)

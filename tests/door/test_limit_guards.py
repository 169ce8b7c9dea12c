"""Whom a rate limit counts, and who passes although it is exceeded."""

from types import SimpleNamespace
from unittest.mock import Mock

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from tests.api.methods.acl.permitted import EndpointTestCase
from txconsul.acl.shared_rate import MAINTENANCE, ORDINARY
from txconsul.api.methods.all_methods import METHODS
from txconsul.door import rate_limits
from txconsul.door.address_limits import AddressLimits, ServerSources
from txconsul.door.limit_exemptions import LimitExemptions
from txconsul.door.overload.importance import ANTI_ENTROPY
from txconsul.door.rate_limits import ClientRateLimit, RateLimiter, ServerRateLimits, TokenLookups
from txconsul.errors import TooManyRequests
from txconsul.metrics.metrics import Metrics
from txconsul.records.acl.builtin_policies import ANONYMOUS, ANONYMOUS_SECRET
from txconsul.records.acl.requests import BY_ACCESSOR, BY_SECRET
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.command import Command
from txconsul.records.config_entry.rate_limits import (
    GlobalRateLimitConfigEntry,
    RateLimitIPConfigEntry,
    ReadWriteRatesConfig,
)
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.health import SERF_HEALTH, HealthCheck
from txconsul.records.query import ITSELF, Context, FromAddress, Relayed

SERVER, AGENT, CLIENT = Relayed(source="[fd00::1]:1"), Relayed(source="10.0.0.2:1"), FromAddress(address="10.0.0.3:1")


class _LimitTestCase(EndpointTestCase):
    def setUp(self):
        super().setUp()
        self.seconds = self.served.clock.seconds
        self.sources = ServerSources(lambda: ["fd00::1"], self.seconds)
        self.limits = ServerRateLimits(METHODS, lambda: True, self.seconds, Metrics())


class CountingTests(_LimitTestCase):
    """The limits themselves."""

    def addresses(self, **fields):
        return AddressLimits(RateLimitIPConfigEntry(**fields), self.limits, self.sources.has_sent, self.seconds)

    def test_servers(self):
        """
        A request counts as a server's if it was relayed from a server's address or through a mesh gateway. A request of
        a client on a server's host does not.
        """
        for context, expected in (
            (SERVER, True),
            (AGENT, False),
            (Relayed(source="a through b"), True),
            (Context(source="a through b"), False),
            (FromAddress(address="fd00::1"), False),
        ):
            self.assertEqual(self.sources.has_sent(context), expected, context)

    def test_addresses(self):
        """
        With a per-address limit for KV reads, the second read from a client or an agent exceeds it. Reads from servers
        and from the agent itself, and writes, do not.
        """
        limits = self.addresses(mode="enforcing", kv=ReadWriteRatesConfig(read_rate=0.1))
        for method, context, second in (
            ("KVS.Get", CLIENT, "ip.category/read"),
            ("KVS.Get", AGENT, "ip.category/read"),
            ("KVS.Get", SERVER, ""),
            ("KVS.Get", Context(), ""),
            ("KVS.Apply", CLIENT, ""),
        ):
            self.assertEqual([limits.exceeded(method, None, ORDINARY, context) for _ in range(2)], ["", second])

    def test_modes(self):
        """
        A limit is on only with a rate and a mode other than C{disabled}. The time of a refusal is recorded only when
        enforcing.
        """
        self.assertFalse(self.addresses(mode="enforcing").on)
        for mode, state in (("disabled", (False, False)), ("permissive", (True, False)), ("enforcing", (True, True))):
            self.limits.change(mode, 1, 1)
            for limit in (self.addresses(mode=mode, read_rate=1), self.limits):
                limit.error("KVS.Get", "")
                self.assertEqual((limit.on, limit.refused_at > 0), state)

    def test_methods(self):
        """
        The server's limit skips excluded, agent and operator methods. An agent's own limit counts C{Agent.Self} only if
        the token is unknown.
        """
        self.limits.change("enforcing", 0, 0, excluded=frozenset({"KVS.List"}))
        methods = ("KVS.Get", "KVS.List", "Agent.Self", "Operator.ServerHealth")
        self.assertEqual([one for one in methods if self.limits.exceeded(one, "", ORDINARY, CLIENT)], ["KVS.Get"])
        calls = ClientRateLimit(METHODS, self.seconds, Metrics())
        calls.change(1, 0)
        asked = (("KVS.Get", "a"), ("Agent.Self", None), ("Agent.Self", "a"))
        self.assertEqual([calls.exceeded(*one, ORDINARY, CLIENT) for one in asked], ["rpc_rate", "rpc_rate", ""])


class ExemptionTests(_LimitTestCase):
    """The token C{writer} has C{operator:write}, C{reader} has C{operator:read}, and C{boss} has neither."""

    def setUp(self):
        super().setUp()
        for number, secret, verb in ((2, "writer", "write"), (3, "reader", "read")):
            self.served.policy(number, f'operator = "{verb}"')
            self.served.token(secret, number, policies=(number,))
        self.exemptions = LimitExemptions(self.server, TokenLookups(self.server), self.sources.has_sent)

    def is_exempt(self, method, context, may_wait=False, **fields):
        return self.exemptions.is_exempt(method, METHODS[method].request(**fields), context, may_wait)

    def test_tokens(self):
        """
        Only operator tokens are exempt from rate limits, and only for requests that inspect or delete a limit or that
        an agent makes about ACLs. An agent's lookup of a token by its secret is exempt too.
        """
        writers, operators = ["writer"], ["writer", "reader"]
        for method, context, fields, passing in (
            ("ConfigEntry.Delete", CLIENT, {"entry": GlobalRateLimitConfigEntry()}, writers),
            ("ConfigEntry.Delete", CLIENT, {"entry": ServiceConfigEntry()}, []),
            ("ConfigEntry.Get", CLIENT, {"kind": "rate-limit"}, operators),
            ("ConfigEntry.Get", AGENT, {"kind": "mesh"}, []),
            ("ConfigEntry.ListAll", CLIENT, {"kinds": ("rate-limit",)}, operators),
            ("ConfigEntry.ListAll", CLIENT, {}, []),
            ("ACL.Authorize", CLIENT, {}, operators),
            ("ACL.TokenList", AGENT, {}, writers),
            ("ACL.TokenList", CLIENT, {}, []),
            ("ACL.TokenRead", AGENT, {"token_id": ANONYMOUS, "token_id_type": BY_ACCESSOR}, operators),
            ("ACL.TokenRead", AGENT, {"token_id": "writer", "token_id_type": BY_ACCESSOR}, []),
            ("KVS.Get", AGENT, {}, []),
        ):
            tokens = (*operators, "boss", "invented")
            found = [token for token in tokens if self.is_exempt(method, replace(context, token=token), **fields)]
            self.assertEqual(found, passing, (method, context, fields))
        self.assertTrue(self.is_exempt("ACL.TokenRead", AGENT, token_id="writer", token_id_type=BY_SECRET))

    def test_servers(self):
        """
        Another server's C{KVS.List} and C{ACL.TokenList}, which replication needs, are exempt from limits, but its
        C{KVS.Get} is not.
        """
        methods = ("KVS.List", "ACL.TokenList", "KVS.Get")
        self.assertEqual([self.is_exempt(method, SERVER) for method in methods], [True, True, False])

    def test_smallRates(self):
        """
        The first login, or the first request of a token with C{operator:read}, is exempt from limits, but not the 30th
        in a row.
        """
        for method, token in (("ACL.Login", ""), ("ACL.Authorize", "reader")):
            results = [self.is_exempt(method, Context(token=token)) for _ in range(30)]
            self.assertEqual((results[0], results[-1]), (True, False))

    def test_unknownTokens(self):
        """
        The exemption of an unknown token is decided after a lookup, but only if the method can be exempt and the
        request may wait.
        """
        self.assertIs(self.is_exempt("ACL.Authorize", Context(token="writer"), True), True)
        self.server.token_resolver.accessor_of = lambda token: None
        self.served.token(ANONYMOUS_SECRET, 4, policies=(2,))
        self.assertIs(self.is_exempt("KVS.Get", Context(token="new"), True), False)
        self.assertIs(self.is_exempt("ACL.Authorize", Context(token="new")), False)
        self.assertIsInstance(self.is_exempt("ACL.Authorize", Context(token="new"), True), Deferred)


class GateTests(_LimitTestCase):
    """A limit that refuses all requests."""

    def setUp(self):
        super().setUp()
        self.limit = Mock(on=True, enforced=True, error=lambda method, name: TooManyRequests())
        self.lookups = TokenLookups(self.server)
        self.gate = RateLimiter(self.served.door, [self.limit], Mock(), self.lookups)

    def ask(self, context):
        return self.gate.call("KVS.Get", METHODS["KVS.Get"].request(key=b"a"), context)

    def test_passing(self):
        """The agent's own requests and exempt ones pass."""
        self.ask(ITSELF)
        self.gate.exemptions = SimpleNamespace(is_exempt=lambda method, request, context, may_wait: bool(context.token))
        self.ask(Context(token="boss"))
        self.assertRaises(TooManyRequests, self.ask, Context())

    def test_lookups(self):
        """An unknown token is looked up once before its request is refused, unless too many wait or the agent stops."""
        self.patch(rate_limits, "LOOKUP_WAIT_SECONDS", 0)
        self.server.token_resolver.accessor_of = lambda token: None
        waiting = self.ask(Context(token="new"))
        self.assertRaises(TooManyRequests, self.ask, Context(token="second"))
        self.patch(rate_limits, "LOOKUP_WAIT_SECONDS", 9)
        self.served.clock.advance(0)
        self.failureResultOf(waiting, TooManyRequests)
        self.server.closing = True
        self.assertRaises(TooManyRequests, self.ask, Context(token="new"))

    def test_importance(self):
        """
        A catalog registration has the priority of maintenance only if an agent sends it for an agent's node. Other
        requests are ordinary.
        """
        check = HealthCheck(node="agent", check_id=SERF_HEALTH)
        self.served.write(Command.REGISTER, RegisterRequest(node="agent", address="a", check=check))
        own = Context(source=ANTI_ENTROPY)
        for method, node, context, importance in (
            ("Catalog.Register", "agent", AGENT, MAINTENANCE),
            ("Catalog.Register", "external", AGENT, ORDINARY),
            ("Catalog.Register", "agent", own, MAINTENANCE),
            ("Catalog.Register", "agent", CLIENT, ORDINARY),
            ("KVS.Get", "agent", own, ORDINARY),
        ):
            self.assertRaises(TooManyRequests, self.gate.call, method, RegisterRequest(node=node), context)
            self.assertEqual(self.limit.exceeded.call_args.args[2], importance, (method, node, context))

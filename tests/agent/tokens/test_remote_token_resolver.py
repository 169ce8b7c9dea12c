"""Tokens that the servers resolve: they are cached, and C{acl.down_policy} applies while no server answers."""

from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.tokens.remote_token_resolver import DISABLED_SECONDS, RENEWAL_SECONDS, RemoteTokenResolver
from txconsul.configuration.sections.cluster import ACL
from txconsul.door.authorizer import ALLOW_ALL, Authorizer, TokenUnresolved
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import InvalidRequest, NoKnownServers, PermissionDenied, TxconsulError
from txconsul.language.go.time import pack_time
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLRole, ACLToken
from txconsul.records.acl.requests import ACLTokenResponse
from txconsul.records.query import Context
from txconsul.state.machine import StateMachine
from txconsul.state.store import Store

SETTINGS = ACL(
    enabled=True,
    default_policy="deny",
    down_policy="extend-cache",
    policy_ttl=30.0,
    role_ttl=30.0,
    token_ttl=30.0,
    enable_key_list_policy=False,
    enable_token_replication=False,
    enable_token_persistence=False,
    tokens={},
)
POLICY = ACLPolicy(id="p", name="p", rules='key_prefix "" { policy = "read" }')
TOKEN = ACLToken(accessor_id="me", secret_id="secret", roles=(ACLLink(id="r"),))


class _Servers:
    """Servers with one token, whose role has a policy. @ivar problem: a failure that is returned instead."""

    def __init__(self) -> None:
        self.token: ACLToken | None = TOKEN
        self.problem: TxconsulError | None = None
        self.asked: list[str] = []

    def call(self, method: str, request: Any, context: Context) -> Any:
        """ReadResponse."""
        self.asked.append(method)
        if self.problem is not None:
            raise self.problem
        if method == "ACL.TokenRead":
            return ReadResponse(1, ACLTokenResponse(token=self.token, source_datacenter="dc1"))
        return ReadResponse(
            1, [ACLRole(id="r", policies=(ACLLink(id="p"),))] if method == "ACL.RoleResolve" else [POLICY]
        )


class RemoteTokensTests(SynchronousTestCase):
    """An agent that resolves tokens through servers."""

    def make(self, **settings: Any) -> RemoteTokenResolver:
        """Begin."""
        self.servers, self.clock, self.now = _Servers(), Clock(), 0
        self.clock.advance(100)
        return RemoteTokenResolver(
            lambda *call: self.servers.call(*call),
            replace(SETTINGS, **settings),
            "dc1",
            "node",
            self.clock.seconds,
            lambda: self.now,
            is_proxy_token=lambda token: False,
        )

    def known(self, tokens: RemoteTokenResolver, token: str = "secret") -> Authorizer:
        """The permissions of a token, after it is resolved."""
        try:
            return tokens.authorizer(token)
        except TokenUnresolved as error:
            self.successResultOf(error.known)
        return tokens.authorizer(token)

    def test_asked(self) -> None:
        """
        The first use of a token fetches the token, its role and the role's policy. After C{token_ttl}, only the token
        is fetched again.
        """
        tokens = self.make(token_ttl=10.0)
        found = self.known(tokens)
        self.assertTrue(found.may("read", "key", "a"))
        self.assertFalse(found.may("write", "key", "a"))
        self.assertEqual(self.servers.asked, ["ACL.TokenRead", "ACL.RoleResolve", "ACL.PolicyResolve"])
        self.clock.advance(9)
        self.assertIs(tokens.authorizer("secret"), found)
        self.clock.advance(2)
        self.known(tokens)
        self.assertEqual(self.servers.asked[3:], ["ACL.TokenRead"])

    def test_sharedQuestion(self) -> None:
        """Concurrent requests with the same token wait for one answer."""
        tokens = self.make()
        answer: Deferred[ReadResponse] = Deferred()
        self.servers.call = lambda *asked: answer  # type: ignore[method-assign]
        first = self.assertRaises(TokenUnresolved, tokens.authorizer, "secret")
        second = self.assertRaises(TokenUnresolved, tokens.authorizer, "secret")
        answer.errback(InvalidRequest("rpc error making call: ACL not found"))
        self.failureResultOf(first.known, ACLNotFound)
        self.failureResultOf(second.known, ACLNotFound)

    def test_reservedSecret(self) -> None:
        """
        If the servers reject a reserved secret such as C{manage}, the request fails, even if C{down_policy} or
        C{default_policy} is C{allow}.
        """
        for settings in ({"down_policy": "allow"}, {"default_policy": "allow"}):
            tokens = self.make(**settings)
            self.servers.problem = InvalidRequest("rpc error making call: Cannot resolve root ACL")
            self.failureResultOf(self.assertRaises(TokenUnresolved, tokens.authorizer, "manage").known, InvalidRequest)

    def test_longSecret(self) -> None:
        """A secret of more than 32,768 bytes fails with L{ACLNotFound}, even if C{down_policy} is C{allow}."""
        tokens = self.make(down_policy="allow")
        self.assertEqual(self.known(tokens, "x" * 32768).accessor, "me")
        self.servers.problem = InvalidRequest("rpc error making call: a token of more than 32768 bytes")
        self.failureResultOf(self.assertRaises(TokenUnresolved, tokens.authorizer, "x" * 32769).known, ACLNotFound)

    def test_unknownIsNotExtended(self) -> None:
        """With C{async-cache}, a token that could not be resolved in an outage works at its first use afterwards."""
        tokens = self.make(down_policy="async-cache")
        self.servers.problem = NoKnownServers()
        self.assertFalse(self.known(tokens).may("read", "key", "a"))
        self.servers.problem = None
        self.clock.advance(2)
        arrived: Deferred[None] = Deferred()
        call = self.servers.call
        self.servers.call = lambda *asked: (
            call(*asked) if arrived.called else arrived.addCallback(lambda _: call(*asked))
        )
        unresolved = self.assertRaises(TokenUnresolved, tokens.authorizer, "secret")
        arrived.callback(None)
        self.successResultOf(unresolved.known)
        self.assertTrue(tokens.authorizer("secret").may("read", "key", "a"))

    def test_refused(self) -> None:
        """A cached token fails with L{ACLNotFound} after its TTL if the servers no longer know it."""
        tokens = self.make(token_ttl=1.0)
        self.known(tokens)
        self.clock.advance(2)
        self.servers.problem = PermissionDenied("ACL not found")
        error = self.assertRaises(TokenUnresolved, tokens.authorizer, "secret")
        self.failureResultOf(error.known, ACLNotFound)

    def test_ends(self) -> None:
        """A token's expiration time applies also to cached tokens."""
        tokens = self.make()
        self.servers.token = replace(TOKEN, expiration_time=pack_time(5))
        self.known(tokens)
        self.now = 5
        self.assertRaises(ACLNotFound, tokens.authorizer, "secret")

    def test_nobodyThere(self) -> None:
        """While no server answers, C{acl.down_policy} decides about cached and other tokens."""
        for down, kept, others in (
            ("extend-cache", True, False),
            ("async-cache", True, False),
            ("deny", False, False),
            ("allow", True, True),
        ):
            tokens = self.make(token_ttl=1.0, down_policy=down)
            self.known(tokens)
            self.clock.advance(2)
            self.servers.problem = NoKnownServers()
            self.assertEqual(self.known(tokens).may("read", "key", "a"), kept, down)
            self.assertEqual(self.known(tokens, "other").may("read", "key", "a"), others, down)
            self.assertFalse(self.known(tokens, "other").may("write", "acl"), down)

    def test_soonAgain(self) -> None:
        """When a server is available again, tokens are resolved within a moment."""
        tokens = self.make()
        self.servers.problem = NoKnownServers()
        for _ in range(2):
            self.assertFalse(self.known(tokens).may("read", "key", "a"))
            self.clock.advance(1)
        self.servers.problem = None
        self.assertTrue(self.known(tokens).may("read", "key", "a"))

    def test_disabled(self) -> None:
        """If access control is disabled at the servers, everything is allowed, and this is cached for a while."""
        tokens = self.make()
        self.servers.problem = InvalidRequest("rpc error making call: ACL support disabled")
        self.assertIs(self.known(tokens), ALLOW_ALL)
        self.servers.problem = None
        self.clock.advance(DISABLED_SECONDS)
        self.assertIsNot(self.known(tokens), ALLOW_ALL)

    def test_recovery(self) -> None:
        """The recovery token is resolved without servers."""
        tokens = self.make()
        tokens.recover_with("spare")
        found = tokens.authorizer("spare")
        self.assertTrue(found.may("write", "agent", "node"))
        self.assertFalse(found.may("write", "agent", "other"))
        self.assertEqual(self.servers.asked, [])

    def lose_policy(self, afterwards: TxconsulError | None = None) -> RemoteTokenResolver:
        """
        Cache a role with a second policy, which it then loses. Only the role is still cached after that.

        @param afterwards: the failure of all requests after the first refusal.
        """
        tokens = self.make(token_ttl=1.0, policy_ttl=1.0)
        policies = {"p": POLICY, "lost": ACLPolicy(id="lost", name="lost", rules='operator = "read"')}
        usual = self.servers.call

        def call(method: str, request: Any, context: Context) -> Any:
            self.assertTrue(request.options.allow_stale, "no leader is needed")
            response = usual(method, request, context)
            if method == "ACL.TokenRead":
                return response
            if method == "ACL.RoleResolve":
                return ReadResponse(1, [ACLRole(id="r", policies=tuple(ACLLink(id=id) for id in policies))])
            if set(request.policy_ids) - set(policies):
                self.servers.problem = afterwards
                raise PermissionDenied()
            return ReadResponse(1, [policies[id] for id in request.policy_ids])

        self.patch(self.servers, "call", call)
        self.assertTrue(self.known(tokens).may("read", "operator"))
        del policies["lost"]
        self.clock.advance(2)
        self.servers.asked.clear()
        return tokens

    def test_roleLosesPolicy(self) -> None:
        """A token loses only the policy that its cached role has lost."""
        found = self.known(self.lose_policy())
        self.assertEqual((found.may("read", "key", "a"), found.may("read", "operator")), (True, False))

    def test_secondAttemptFails(self) -> None:
        """
        If the servers refuse a token's cached policy and the second attempt fails too, the token is refused and does
        not keep its cached permissions.
        """
        for problem, refusal in ((NoKnownServers(), PermissionDenied), (ACLNotFound(), ACLNotFound)):
            error = self.assertRaises(TokenUnresolved, self.lose_policy(problem).authorizer, "secret")
            self.failureResultOf(error.known, refusal)

    def test_linksRefusedTwice(self) -> None:
        """There is no third attempt if the servers keep refusing the roles of a token."""
        tokens = self.make()
        usual = self.servers.call

        def call(method: str, request: Any, context: Context) -> Any:
            self.servers.problem = None if method == "ACL.TokenRead" else PermissionDenied()
            return usual(method, request, context)

        self.patch(self.servers, "call", call)
        self.failureResultOf(self.assertRaises(TokenUnresolved, tokens.authorizer, "secret").known, PermissionDenied)
        self.assertEqual(self.servers.asked, ["ACL.TokenRead", "ACL.RoleResolve"] * 2)


class OverdueRenewalTests(SynchronousTestCase):
    """An agent in a secondary datacenter gets no response for a cached token, and C{down_policy} is C{allow}."""

    def renew(self, store: Store | None) -> Deferred[Authorizer]:
        """Return the permissions of a request that has waited until the renewal is overdue."""
        servers, clock = _Servers(), Clock()
        servers.token = replace(TOKEN, roles=())
        tokens = RemoteTokenResolver(
            lambda *call: servers.call(*call),
            replace(SETTINGS, down_policy="allow"),
            "dc2",
            "node",
            clock.seconds,
            lambda: 0,
            is_proxy_token=lambda token: False,
            asked="dc1",
            store=store,
            clock=clock,
        )
        self.successResultOf(tokens.refresh("secret"))
        self.assertFalse(tokens.authorizer("secret").may("write", "key", "a"))
        self.patch(servers, "call", lambda *call: Deferred())
        clock.advance(2 * SETTINGS.token_ttl)
        known: Deferred[None] = self.assertRaises(TokenUnresolved, tokens.authorizer, "secret").known
        clock.advance(RENEWAL_SECONDS)
        return known.addCallback(lambda _: tokens.authorizer("secret"))

    def test_server(self) -> None:
        """A server applies C{down_policy} when the renewal of a token has taken C{RENEWAL_SECONDS}."""
        self.assertTrue(self.successResultOf(self.renew(StateMachine().store)).may("write", "key", "a"))

    def test_client(self) -> None:
        """
        A client agent still waits after C{RENEWAL_SECONDS} for the renewal of a token, since the cause may be a rate
        limit.
        """
        self.assertNoResult(self.renew(None))

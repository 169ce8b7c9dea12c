"""The permissions of tokens, from the current state."""

from typing import Any

from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.door.guarded import Guarded, an_id
from tests.door.key_requests import get, put
from txconsul.door.authorizer import Authorizer, TokenAuthorizer
from txconsul.door.door_context import NextHop
from txconsul.door.token_resolver import ACLNotFound, NewTokens, RootDenied, StateTokenResolver
from txconsul.errors import NoLeader, PermissionDenied, ServerUnreachable, TxconsulError
from txconsul.language.go.time import pack_time
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.acl.objects import (
    ACLLink,
    ACLRole,
    ACLRoleBatchSetRequest,
    ACLToken,
    ACLTokenBatchDeleteRequest,
    ACLTokenBatchSetRequest,
    ACLTokenBootstrapRequest,
)
from txconsul.records.acl.requests import ACLLogoutRequest, ACLTokenGetRequest
from txconsul.records.catalog.nodes import DeregisterRequest
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.command import Command
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.query import Context, FromAgent, Relayed


class TokensTests(SynchronousTestCase):
    """Secret -> token -> policies -> decision."""

    def test_everyChange(self) -> None:
        """A change of a token, its policies or its roles applies at once."""
        served = Guarded()
        asked = served.context.authorizer
        self.assertTrue(asked("boss").may("write", "key", b"a/b"))
        self.assertFalse(asked("boss").may("write", "key", b"b"))
        served.policy(1, 'key_prefix "b" { policy = "write" }')
        self.assertTrue(asked("boss").may("write", "key", b"b"))
        served.policy(2, 'key "c" { policy = "read" }')
        role = ACLRole(id=an_id(9), name="r", policies=(ACLLink(id=an_id(2)),))
        served.token("other", 2)
        self.assertFalse(asked("other").may("read", "key", b"c"))
        served.write(Command.ACL_ROLE_SET, ACLRoleBatchSetRequest(roles=(role,)))
        served.token("other", 2, roles=(ACLLink(id=an_id(9)),))
        self.assertTrue(asked("other").may("read", "key", b"c"))
        served.write(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(an_id(2),)))
        self.assertRaises(ACLNotFound, asked, "other")

    def test_keptAndShared(self) -> None:
        """The authorizer of a token is cached, and shared by tokens with the same policies."""
        served = Guarded()
        served.token("other", 2, policies=(1,))
        boss, other = self._of(served, "boss"), self._of(served, "other")
        self.assertIs(boss, served.context.authorizer("boss"))
        self.assertIs(boss.decision, other.decision)

    def _of(self, served: Guarded, secret: str) -> TokenAuthorizer:
        authorizer = served.context.authorizer(secret)
        assert isinstance(authorizer, TokenAuthorizer)
        return authorizer

    def test_refusals(self) -> None:
        """
        A missing permission, an unknown token and the reserved secret "manage" are refused. The first two get Consul's
        messages; for an unknown token, the message depends on whether ACLs are bootstrapped.
        """
        served = Guarded()

        def no(secret: str, *question: str) -> str:
            def ask() -> None:
                served.context.authorizer(secret).require(*question)

            error: TxconsulError = self.assertRaises(TxconsulError, ask)
            return str(error)

        beginning = f"Permission denied: token with AccessorID '{an_id(1)}' lacks permission "
        self.assertEqual(no("boss", "write", "key", "b"), f"{beginning}'key:write' on \"b\"")
        self.assertEqual(no("boss", "write-prefix", "key", "b"), f"{beginning}'key:write' on \"b\"")
        self.assertEqual(no("boss", "read", "operator"), f"{beginning}'operator:read'")
        self.assertEqual(
            no("", "read", "operator"),
            "Permission denied: anonymous token lacks permission 'operator:read'."
            " The anonymous token is used implicitly when a request does not specify a token.",
        )
        self.assertEqual(
            no("unknown", "read", "operator"),
            "ACL system must be bootstrapped before making any requests that require authorization: ACL not found",
        )
        first = ACLTokenBootstrapRequest(token=ACLToken(accessor_id=an_id(3), secret_id="first"))
        served.write(Command.ACL_BOOTSTRAP, first)
        self.assertEqual(no("unknown", "read", "operator"), "ACL not found")
        self.assertRaises(RootDenied, served.context.authorizer, "manage")

    def test_tokensEnd(self) -> None:
        """A token is invalid after its expiration time, even if it is not deleted yet."""
        served = Guarded()
        served.token("brief", 2, policies=(1,), expiration_time=pack_time(1000))
        self.assertTrue(served.context.authorizer("brief").may("read", "key", "a"))
        served.now = 1000
        self.assertRaises(ACLNotFound, served.context.authorizer, "brief")

    def test_anonymousSecret(self) -> None:
        """A caller with the anonymous token's secret learns of filtered results only if it is another agent."""
        authorize = Guarded().context.authorize
        told = [authorize(kind(token="anonymous"), True).reports_filtered for kind in (Context, FromAgent)]
        self.assertEqual(told, [False, True])

    def test_agentWithoutToken(self) -> None:
        """An agent that subscribes without a token does not learn of filtered results."""
        self.assertFalse(Guarded().context.authorizer("").for_agent().reports_filtered)

    def test_anonymous(self) -> None:
        """A request without a token has the anonymous one, which may have policies."""
        served = Guarded()
        self.assertFalse(served.context.authorizer("").may("read", "key", "a"))
        served.write(
            Command.ACL_TOKEN_SET,
            ACLTokenBatchSetRequest(
                tokens=(ACLToken(accessor_id=ANONYMOUS, secret_id="anonymous", policies=(ACLLink(id=an_id(1)),)),)
            ),
        )
        self.assertTrue(served.context.authorizer("").may("read", "key", "a"))

    def test_notCaughtUp(self) -> None:
        """
        Until a server has caught up with the log, requests wait, except those with the recovery token. Their
        permissions are checked when it has caught up; if that takes too long, they fail with C{NoLeader}.
        """
        served = Guarded()
        served.context.status = served.context.status._replace(is_leader=False, leader_known=False, caught_up=False)
        served.context.token_resolver = access = StateTokenResolver(
            served.store,
            "dc1",
            "a",
            lambda: 0,
            default=False,
            is_leader=lambda: True,
            caught_up=lambda: served.context.status.caught_up,
        )
        access.recover_with("rescue")
        served.context.own_name = "a"
        asked = [
            served.door.call("Agent.Self", DCSpecificRequest(), Context(token=one)) for one in ("boss", "none", "")
        ]
        for one in asked:
            self.assertNoResult(one)
        self.assertIn("Coord", served.door.call("Agent.Self", DCSpecificRequest(), Context(token="rescue")))
        served.clock.advance(6.0)
        served.context.status = served.context.status._replace(caught_up=True)
        served.door.leader_changed()
        for one in asked:
            self.failureResultOf(one, PermissionDenied)
        late = Guarded()
        late.context.token_resolver = StateTokenResolver(
            late.store, "dc1", "a", lambda: 0, default=False, is_leader=lambda: True, caught_up=lambda: False
        )
        answer = late.door.call("Agent.Self", DCSpecificRequest(), Context(token="boss"))
        late.clock.pump([1.0] * 8)
        self.failureResultOf(answer, NoLeader)

    def test_default(self) -> None:
        """Without a matching rule, the default policy applies. Without access control, everything is allowed."""
        open, closed = Guarded(default=True), Guarded()
        self.assertTrue(open.context.authorizer("").reads_all)
        self.assertFalse(open.context.authorizer("").may("read", "acl"))
        self.assertFalse(closed.context.authorizer("").reads_all)
        unrestricted: Authorizer = Served().context.authorizer("anything")
        self.assertTrue(unrestricted.may("write", "acl"))
        unrestricted.require("write", "acl")

    def test_keysGuarded(self) -> None:
        """A read of a key without a token is denied, and a write with a token that permits it succeeds."""
        served = Guarded()
        self.assertRaises(PermissionDenied, served.call, "KVS.Get", get(b"a"))
        self.successResultOf(served.door.call("KVS.Apply", put(b"a"), Context(token="boss")))

    def test_localTokens(self) -> None:
        """
        A request that is forwarded to another datacenter loses its token if the token is local, and keeps a global one.
        """
        served = Guarded()
        served.token("here", 2, local=True)
        sent: list[tuple[Any, Context]] = []

        class Elsewhere:
            def send(self, where: NextHop, method: str, request: Any, context: Context) -> Deferred[None]:
                sent.append((request, context))
                return succeed(None)

        served.context.forwarder = Elsewhere()
        for secret in ("boss", "here"):
            asked = KeyRequest(datacenter="dc2", key=b"a")
            served.door.call("KVS.Get", asked, Relayed(token=secret, source="s", method="KVS.Get", body=b"here"))
            served.door.call("Catalog.Deregister", DeregisterRequest(datacenter="dc2"), Context(token=secret))
            logout = ACLLogoutRequest(datacenter="dc2", token=secret)
            served.door.call("ACL.Logout", logout, Context(token=secret))
        self.assertEqual([context.token for _, context in sent], ["boss"] * 3 + ["anonymous", "", ""])
        self.assertEqual(sent[3], (KeyRequest(datacenter="dc2", key=b"a"), FromAgent(token="anonymous", source="s")))
        self.assertEqual([request.token for request, _ in (sent[2], sent[5])], ["boss", ""])


class NewTokensTests(SynchronousTestCase):
    """A follower that does not have a token yet."""

    def setUp(self) -> None:
        self.served = served = Guarded()
        served.context.status = served.context.status._replace(is_leader=False)
        tokens = NewTokens(served.context)
        served.context.token_resolver = StateTokenResolver(
            served.store,
            "dc1",
            "a",
            lambda: 0,
            default=False,
            is_leader=lambda: True,
            caught_up=lambda: True,
            arrival=tokens.arrival,
        )
        self.asked: list[tuple[NextHop, str, str]] = []
        self.answer: Deferred[None] = Deferred()
        served.context.forwarder = self

    def send(self, where: NextHop, method: str, request: ACLTokenGetRequest, context: Context) -> Deferred[None]:
        """The way to the leader."""
        self.asked.append((where, method, request.token_id))
        return self.answer

    def read(self, secret: str) -> Any:
        """Read a key from this server."""
        return self.served.door.call("KVS.Get", get(b"a", allow_stale=True), Context(token=secret))

    def test_arrives(self) -> None:
        """Requests with a token that the leader knows wait until it is here. The leader is asked once."""
        answers = [self.read("new"), self.read("new")]
        self.assertEqual(self.asked, [(NextHop.LEADER, "ACL.TokenRead", "new")])
        self.answer.callback(None)
        self.served.token("other", 2)
        for answer in answers:
            self.assertNoResult(answer)
        self.served.token("new", 3, policies=(1,))
        for answer in answers:
            self.assertIsNone(self.successResultOf(answer).value)
        self.assertEqual((self.served.clock.getDelayedCalls(), len(self.served.store.watches)), ([], 0))
        self.assertIsNone(self.read("new").value)
        self.assertEqual(len(self.asked), 1)

    def test_refused(self) -> None:
        """A token that the leader does not know is refused, as is any unknown one while the leader does not answer."""
        for reason in PermissionDenied("rpc error making call: ACL not found"), ServerUnreachable():
            self.answer = Deferred()
            answer = self.read("none")
            self.answer.errback(reason)
            self.failureResultOf(answer, ACLNotFound)
        self.answer = Deferred()
        answer = self.read("none")
        self.served.clock.advance(7.0)
        self.failureResultOf(answer, ACLNotFound)

    def test_noLeader(self) -> None:
        """Without a leader, an unknown token is refused at once."""
        self.served.context.status = self.served.context.status._replace(leader_known=False)
        self.assertRaises(ACLNotFound, self.read, "none")
        self.assertEqual(self.asked, [])

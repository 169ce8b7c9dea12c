"""Which state decides about a token, and what follows from its permissions."""

from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.defer import Deferred

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from tests.door.guarded import an_id
from txconsul.door import authorizer as authorizers
from txconsul.door.acl_context import ACLContext
from txconsul.door.authorizer import ALLOW_ALL, TokenAuthorizer, TokenUnresolved
from txconsul.door.token_resolver import (
    ACLNotFound,
    NewTokens,
    StateTokenResolver,
    is_in_replica,
    is_own_token,
    primary_tokens_in_use,
)
from txconsul.door.token_watches import CHECK_SECONDS, TokenWatches
from txconsul.errors import NoLeader, NotYetWritten
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET, BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.acl.objects import ACLPolicyBatchSetRequest
from txconsul.records.command import Command
from txconsul.state.db.uuid_keys import digits


class AuthorizerTests(EndpointTestCase):
    """The permissions of one token."""

    def test_filtered(self):
        """
        When rows are filtered out of a response, only that response's authorizer is marked as C{hidden}. For a request
        without a token or with the anonymous one, nothing is marked.
        """
        for secret, is_told in (("secret", True), ("", False), (ANONYMOUS_SECRET, False)):
            token = TokenAuthorizer(secret=secret)
            one = token.for_response()
            one.filter_readable([1], lambda authorizer, row: False)
            self.assertEqual((one.hidden, token.for_response().hidden, token.hidden), (is_told, False, False))

    def test_readsEvery(self):
        """A type is readable as a whole by a rule for all its names, or without ACLs."""
        token = permitted("node_prefix:read: service:read:a")
        self.assertEqual([token.reads_every("node"), token.reads_every("service")], [True, False])
        self.assertTrue(ALLOW_ALL.reads_every("service"))

    def test_keyPrefixes(self):
        """
        C{reads_keys} is true for a prefix that the token may read. If the token has more key rules than the limit, it
        is true only if the token may read every key.
        """
        self.assertTrue(permitted("key_prefix:read:a").reads_keys(b"a"))
        self.patch(authorizers, "_KEY_RULES_MAX", 0)
        self.assertEqual([permitted(f"key_prefix:read:{name}").reads_keys(b"a") for name in ("a", "")], [False, True])

    def test_imported(self):
        """Imported rows are readable for a writer of any service, and for a reader of all rows of their type."""
        for permissions, expected in (
            ("service:write:a", [True, True]),
            ("node_prefix:read:", [True, False]),
            ("node:read:b service:read:b", [False, False]),
        ):
            imported = permitted(permissions).for_imported()
            self.assertEqual([imported.may("read", kind, "b") for kind in ("node", "service")], expected)


class StateTests(EndpointTestCase):
    """The tokens in a server's state."""

    def resolver(self, **options):
        options |= {"default": False, "is_leader": lambda: True, "caught_up": lambda: True}
        return StateTokenResolver(self.store, "dc1", "a", lambda: 0, **options)

    def test_hasTokens(self):
        """A secondary datacenter has tokens only if it replicates them, and has a token for that."""
        for replicates, token, has in ((True, "a", True), (True, "", False), (False, "a", False)):
            acl = ACLContext("deny", is_primary=False, replicates_tokens=replicates, replication_token=token.__str__)
            self.assertEqual(acl.has_tokens, has)

    def test_formerPrimaryHasTokens(self):
        """A former primary datacenter has tokens while it keeps its own."""
        self.assertTrue(ACLContext("deny", is_primary=False, keeps_own_tokens=lambda: True).has_tokens)

    def test_ownTokens(self):
        """C{is_own_token} is true only for a stored token, and only while the datacenter keeps its own tokens."""
        for keeps in (True, False):
            self.server.acl.keeps_own_tokens = Mock(return_value=keeps)
            self.assertEqual([is_own_token(self.server, one) for one in ("boss", "new")], [keeps, False])

    def test_replica(self):
        """A secondary's state decides about global tokens when it has the anonymous one and the management policy."""
        policies = ACLPolicyBatchSetRequest(policies=(BUILTIN_POLICIES[MANAGEMENT],))
        for has_token, has_policy in ((True, False), (False, True), (True, True)):
            self.setUp()
            self.server.primary, self.server.acl.replicates_tokens, self.server.acl.primary_tokens = (
                "dc0",
                True,
                "cache",
            )
            self.served.token("local", 3, local=True)
            if has_token:
                self.served.token(ANONYMOUS_SECRET, 2)
            if has_policy:
                self.served.write(Command.ACL_POLICY_SET, policies)
            done = has_token and has_policy
            self.assertEqual([is_in_replica(self.server, one) for one in ("boss", "new", "local")], [done, done, True])
            self.assertEqual(primary_tokens_in_use(self.server), None if done else "cache")
        self.server.acl.replicates_tokens = False
        self.assertEqual(primary_tokens_in_use(self.server), "cache")

    def test_initialTokens(self):
        """Only a bootstrapped state with two tokens and no replication token leaves unknown ones to the primary."""
        for count, bootstrap, has_tokens, decides in (
            (2, 1, False, False),
            (3, 1, False, True),
            (2, 0, False, True),
            (2, 1, True, True),
        ):
            server = Mock(primary="dc0")
            server.store.tables.acl.tokens.rows = dict.fromkeys((ANONYMOUS_SECRET, "own", "third")[:count])
            server.store.tables.acl.policies.rows = {digits(MANAGEMENT): None}
            server.store.acl_tokens.bootstrap_index, server.acl.has_tokens = bootstrap, has_tokens
            self.assertEqual([is_in_replica(server, one) for one in ("new", "own", "")], [decides, True, True])

    def test_neverPrimary(self):
        """The primary datacenter asks no other, and a server that has not caught up leaves that to its leader."""
        self.server.acl.primary_tokens = "cache"
        self.assertEqual((is_in_replica(self.server, "new"), primary_tokens_in_use(self.server)), (True, None))
        self.server.primary, self.server.status = "dc0", self.server.status._replace(caught_up=False)
        self.assertTrue(is_in_replica(self.server, "new"))

    def test_accessors(self):
        """
        C{accessor_of} returns the accessor ID of a stored token and of the recovery token, and "" for an unknown
        secret.
        """
        resolver = self.resolver()
        resolver.recover_with("recovery")
        self.assertEqual([*map(resolver.accessor_of, ("boss", "recovery", "new"))], [an_id(1), "agent-recovery:a", ""])

    def test_initialToken(self):
        """The initial token waits for the first objects, unless a secondary datacenter has replicated it."""
        for secret, is_primary in (("boss", True), ("new", False)):
            self.assertRaises(NotYetWritten, self.resolver(initial=secret, is_primary=is_primary).authorizer, secret)
        secondary = self.resolver(initial="boss", is_primary=False)
        secondary.authorizer("boss")
        self.assertEqual(str(self.assertRaises(ACLNotFound, secondary.authorizer, "new")), ACLNotFound.text)

    def test_leaderWaitsForNothing(self):
        """The leader does not wait for an unknown token to be replicated to it: C{arrival} returns C{None}."""
        self.assertIsNone(NewTokens(self.server).arrival("new"))


class WatchTests(EndpointTestCase):
    """Callbacks for the permissions of a token that servers resolve."""

    def test_resolution(self):
        """
        A watch reports a change if the lookup of its token ends with "ACL not found", but not if the lookup fails for
        lack of a leader. Only one lookup runs at a time.
        """
        for error, changes in ((NoLeader(), []), (ACLNotFound(), [1])):
            self.setUp()
            known, changed = [], []

            def resolve(secret, known=known):
                known.append(Deferred())
                raise TokenUnresolved(known[-1])

            self.server.token_resolver = SimpleNamespace(authorizer=resolve)
            TokenWatches(self.server, self.store.watches).watch("secret", lambda changed=changed: changed.append(1))
            self.served.clock.advance(CHECK_SECONDS)
            (resolution,) = known
            resolution.errback(error)
            self.served.clock.advance(0)
            self.assertEqual(changed, changes)

    def test_unneeded(self):
        """Nothing is watched without ACLs, or while the agent stops."""
        for name, value in (("token_resolver", None), ("closing", True)):
            self.setUp()
            setattr(self.server, name, value)
            watches = TokenWatches(self.server, self.store.watches)
            watches.watch("boss", self.fail)
            self.assertEqual(len(watches), 0)

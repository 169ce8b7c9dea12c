"""Authorization decisions."""

import weakref
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.acl.strategies import NAMES, QUESTIONS, valid_rules
from txconsul.acl import authorizer_cache
from txconsul.acl.authorizer import PolicyAuthorizer, authorizer
from txconsul.acl.authorizer_cache import AuthorizerCache
from txconsul.acl.policy_merge import with_names_of
from txconsul.acl.resource_types import NAMED, Policy
from txconsul.acl.rules import read_rules, read_stored
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.errors import BadRequest, PermissionDenied
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES, MANAGEMENT, READ_ONLY
from txconsul.records.acl.objects import ACLPolicy

_STRENGTH = ("read", "list", "write", "deny")


def of(*texts: str, default: bool = False) -> PolicyAuthorizer:
    """Return the authorizer of some policies."""
    return PolicyAuthorizer([read_rules(text) for text in texts], default=default)


def plainly(texts: list[str], verb: str, kind: str, name: str) -> bool:
    """Return whether a name has a permission, by checking every rule."""
    rules = [(what, rule) for text in texts for what, some in read_rules(text).rules.items() for rule in some]
    exact = [rule.policy.lower() for what, rule in rules if what == kind and rule.name == name]
    fitting = [rule for what, rule in rules if what == f"{kind}_prefix" and name.startswith(rule.name)]
    longest = max([len(rule.name) for rule in fitting], default=0)
    said = exact or [rule.policy.lower() for rule in fitting if len(rule.name) == longest] or ["deny"]
    strongest = max(said, key=_STRENGTH.index)
    return strongest != "deny" and _STRENGTH.index(verb) <= _STRENGTH.index(strongest)


class DecisionTests(SynchronousTestCase):
    """The permissions that rules grant."""

    def check(self, who: PolicyAuthorizer, **allowed: str) -> None:
        """Check permissions by resource: C{verb:name}, with an exclamation mark for denied ones."""
        for resource, questions in allowed.items():
            for question in questions.split():
                verb, _, name = question.lstrip("!").partition(":")
                self.assertIs(who.may(verb, resource, name), not question.startswith("!"), (resource, question))

    def test_oneName(self) -> None:
        """
        Access to a key is decided by the rule for exactly that key, or else by the rule with the longest matching
        prefix.
        """
        who = of(
            'key_prefix "a/" { policy = "write" } key_prefix "a/b/" { policy = "read" }',
            'key "a/b/c" { policy = "deny" }',
            'key_prefix "l" { policy = "list" }',
        )
        self.check(
            who,
            key="write:a/z !write:a/b/z read:a/b/z !read:a/b/c read:a/b/cc !read:A/z list:l !write:l WRITE:a/z",
        )

    def test_clusterWide(self) -> None:
        """Mesh and peering use the operator rule if they have none."""
        self.check(of('operator = "read" peering = "write"'), mesh="read !write", peering="write", acl="!read")
        self.check(of('operator = "write" mesh = "deny"'), mesh="!read", peering="write", keyring="!read")

    def test_intentions(self) -> None:
        """Read access to a service includes its intentions; write access to them needs a separate permission."""
        who = of(
            'service "web" { policy = "write" } service "api" { policy = "deny" intentions = "write" }'
            'service "db" { policy = "deny" }'
        )
        self.check(who, intention="read:web !write:web write:api !read:db !read:x")

    def test_intentionsForAll(self) -> None:
        """
        Read access to one service allows reading the intention C{*}, which stands for all services. Writing C{*} needs
        write access to the intentions of every service.
        """
        every = 'service_prefix "" { policy = "write" intentions = "write" }'
        self.check(of('service "web" { policy = "read" }'), intention="read:* !write:*")
        self.check(of(every), intention="write:*")
        self.check(of(every, 'service "db" { policy = "read" intentions = "read" }'), intention="!write:* write:web")

    def test_trees(self) -> None:
        """Writing a whole prefix of keys is allowed only if every key below the prefix is writable."""
        who = of(
            'key_prefix "a/" { policy = "write" } key "a/b/c" { policy = "read" } key_prefix "x" { policy = "list" }'
        )
        self.check(who, key="!write-prefix:a/ !write-prefix:a/b write-prefix:a/c !write-prefix:x !write-prefix:")

    def test_partOfCharacter(self) -> None:
        """
        A rule that denies C{a/é} also forbids writing a prefix that ends after the first byte of C{é}. A prefix with
        another last byte stays writable.
        """
        who = of('key_prefix "a/" { policy = "write" } key_prefix "a/é" { policy = "deny" }')
        self.assertEqual([who.may("write-prefix", "key", key) for key in (b"a/\xc3", b"a/\xc4")], [False, True])

    def test_default(self) -> None:
        """Without a rule, the default policy applies, but the resource C{acl} needs a rule."""
        who = of('key_prefix "a" { policy = "deny" } service "web" { policy = "deny" }', default=True)
        self.check(who, key="!read:a write:b", operator="write", acl="!read !write", node="write:n")
        self.assertFalse(who.may_every("read", "service"))
        self.assertTrue(who.may_every("read", "service", "x"))
        self.assertTrue(who.may_some("write", "service"))
        self.assertFalse(of('service_prefix "" { policy = "read" }', default=True).may_some("write", "service"))

    def test_builtin(self) -> None:
        """The two built-in policies allow everything, and reading everything."""
        manager, reader = (authorizer([BUILTIN_POLICIES[id]], default=False) for id in (MANAGEMENT, READ_ONLY))
        for resource, name, verb in QUESTIONS:
            self.assertTrue(manager.may(verb, resource, name))
            self.assertIs(reader.may(verb, resource, name), verb == "read", (resource, name, verb))

    def test_nonsense(self) -> None:
        """Unknown resources and verbs are errors."""
        for verb, resource, words in (
            ("read", "cupboard", 'Invalid ACL resource requested: "cupboard"'),
            ("sniff", "key", "Invalid access level for key resource: sniff"),
            ("list", "node", "Invalid access level for node resource: list"),
        ):
            self.assertEqual(str(self.assertRaises(BadRequest, of().may, verb, resource)), words)

    def test_unreadable(self) -> None:
        """
        Building an authorizer from a policy that cannot be parsed raises L{PermissionDenied}, which names the policy
        and the error, even if the default is to allow.
        """
        error = self.assertRaises(PermissionDenied, authorizer, [ACLPolicy(name="p", rules="acl = 3")], default=True)
        self.assertEqual(str(error), 'Permission denied: the policy "p" cannot be read: Invalid acl policy: "3"')

    def test_faultyJSON(self) -> None:
        """
        A stored policy in faulty JSON, for example with a trailing comma or missing braces, still allows and denies
        keys. A rule that follows without a comma grants nothing.
        """
        start = '{"key_prefix": {"": {"policy": "read"}, "secret/": {"policy": "deny"'
        for end in (",}}}", "},}}", "}},}", "}}", "", '}} "acl": "read"}'):
            decision = authorizer([ACLPolicy(rules=start + end)], default=False)
            self.assertEqual([decision.may("read", "key", key) for key in ("a", "secret/a")], [True, False], end)
            self.assertFalse(decision.may("read", "acl"), end)

    @slow
    def test_likeEveryRuleLookedAt(self) -> None:
        """
        For random policies, the authorizer decides like a simple function that checks every rule. The answers of
        C{may_every} and C{may_some} agree with those for single names.
        """

        @given(st.lists(valid_rules.map(lambda text: text.replace("READ", "read")), max_size=3))
        def same(texts: list[str]) -> None:
            who = of(*texts)
            for verb, kind in (("read", "key"), ("list", "key"), ("write", "key"), ("write", "service")):
                for name in (*NAMES, "web-api-2", "zoo"):
                    self.assertIs(who.may(verb, kind, name), plainly(texts, verb, kind, name), (verb, kind, name))
                    if name in NAMES and who.may_every(verb, kind, name):
                        self.assertTrue(all(who.may(verb, kind, name + more) for more in ("", "/", "b", "/b/c")))
                some = any(who.may(verb, kind, name) for name in NAMES)
                self.assertTrue(who.may_some(verb, kind) or not some)

        same()


class KeptTests(SynchronousTestCase):
    """The cache of authorizers."""

    def test_one_changes(self) -> None:
        """
        The cache parses each policy only once, even if the policy appears in several combinations. Asking for a
        combination again returns the same authorizer.
        """
        read: list[str] = []

        def reading(rules: str) -> Policy:
            read.append(rules)
            return read_stored(rules)

        self.patch(authorizer_cache, "read_stored", reading)
        large, small, other = [
            ACLPolicy(id=name, rules=f'key "{name}" {{ policy = "read" }}') for name in ("large", "small", "other")
        ]
        kept = AuthorizerCache(SizedCache("tokens", Budget()))
        first = kept.of((large, small), default=False)
        self.assertIs(kept.of((large, small), default=False), first)
        self.assertTrue(kept.of((large, other), default=False).may("read", "key", "other"))
        self.assertEqual(read, [large.rules, small.rules, other.rules])

    @given(st.lists(valid_rules, min_size=1, max_size=4), st.booleans())
    def test_withBase(self, texts: list[str], default: bool) -> None:
        """An authorizer that shares its larger policies decides like one that has merged them all."""
        with patch.multiple(authorizer_cache, _BASE_CHARACTERS_MIN=0, _OWN_SHARE_MAX=0.5):
            cache = AuthorizerCache(SizedCache("tokens", Budget()))
            layered = cache.of(tuple(ACLPolicy(rules=text) for text in texts), default=default)

        def decisions(one: PolicyAuthorizer) -> list[object]:
            named = [(verb, resource, name) for resource, name, verb in QUESTIONS if verb in ("read", "write")]
            named = [question for question in named if question[1] in (*NAMED, "intention")]
            return [
                [one.may(verb, resource, name) for resource, name, verb in QUESTIONS],
                [(one.may_every(*question), one.may_some(*question)) for question in named],
                [(len(names), sorted(names)) for resource in NAMED for names in one.names_with_rules(resource)],
                (one.readable_types, one.reads_all, one.writes_service),
            ]

        self.assertEqual(decisions(layered), decisions(of(*texts, default=default)))

    def test_sharedPolicy(self) -> None:
        """Tokens with the same large policy and a small one of their own need little more memory than the first."""
        tokens = SizedCache("tokens", Budget())
        cache = AuthorizerCache(tokens)
        large = ACLPolicy(rules="".join(f'service "team{n}" {{ policy = "read" }}\n' for n in range(500)))
        small = [ACLPolicy(rules=f'service "app{n}" {{ policy = "write" }}') for n in range(10)]
        used = [cache.of((large, small[0]), default=False)]
        first = tokens.size
        used += [cache.of((large, policy), default=False) for policy in small[1:]]
        self.assertLess(tokens.size, 1.5 * first)
        used.clear()
        self.assertEqual(tokens.size, 0)

    def test_smallPolicies(self) -> None:
        """A token with few rules gets no base, which would double its memory."""
        self.patch(authorizer_cache, "_BASE_CHARACTERS_MIN", 100)
        tokens = SizedCache("tokens", Budget())
        cache = AuthorizerCache(tokens)
        _used = cache.of((ACLPolicy(rules='key "a" { policy = "read" }'),), default=False)
        self.assertEqual(tokens.size // authorizer_cache._AUTHORIZER_BYTES, 1)

    def test_onlyOwnNamesCopied(self) -> None:
        """Of a shared policy, a token copies only the rules for the names in its own policies."""
        own = read_rules('key "a" { policy = "deny" }')
        shared = read_rules('key "a" { policy = "read" } key "b" { policy = "read" }')
        (copied,) = with_names_of([own], [shared])
        self.assertEqual([rule.name for rule in copied.rules["key"]], ["a"])

    def test_namesWithRules(self) -> None:
        """The names with a rule contain the shared ones and the token's own, and no others."""
        large = ACLPolicy(rules='key "shared" { policy = "read" }' + " " * 5000)
        small = ACLPolicy(rules='key "own" { policy = "read" }')
        layered = AuthorizerCache(SizedCache("tokens", Budget())).of((large, small), default=False)
        names, _ = layered.names_with_rules("key")
        self.assertEqual([name for name in ("shared", "own", "other") if name in names], ["shared", "own"])

    def test_ownRuleWins(self) -> None:
        """A shared rule does not count below a prefix if the token has a stronger one for the same name."""
        for kind in ("key", "key_prefix"):
            large = ACLPolicy(rules=f'{kind} "a" {{ policy = "write" }}' + " " * 5000)
            small = ACLPolicy(rules=f'{kind} "a" {{ policy = "deny" }}')
            layered = AuthorizerCache(SizedCache("tokens", Budget())).of((large, small), default=False)
            self.assertEqual((layered.may("read", "key", "a"), layered.may_some("read", "key")), (False, False))

    def test_sharedDenial(self) -> None:
        """A shared denial counts for its name and for its prefixes, beside the token's own rules."""
        for kind in ("key", "key_prefix"):
            large = ACLPolicy(rules=f'{kind} "a" {{ policy = "deny" }}' + " " * 5000)
            small = ACLPolicy(rules='key_prefix "" { policy = "write" }')
            layered = AuthorizerCache(SizedCache("tokens", Budget())).of((large, small), default=False)
            decisions = [
                layered.may("read", "key", "a"),
                layered.may("write-prefix", "key"),
                layered.may("read", "key"),
            ]
            self.assertEqual(decisions, [False, False, True])

    def test_bounded(self) -> None:
        """
        When the parsed policies exceed the cache's budget, the oldest one is dropped and must be parsed again, while
        the newest stays cached.
        """
        parsed = []
        self.patch(authorizer_cache, "read_stored", lambda rules: parsed.append(rules) or read_stored(rules))
        cache = AuthorizerCache(SizedCache("tokens", Budget(10_000)))
        policies = [ACLPolicy(id=str(number), rules=f'key "{number}" {{ policy = "read" }}') for number in range(9)]
        for policy in policies:
            cache.of((policy,), default=True)
        parsed.clear()
        cache.of((policies[-1], policies[0]), default=True)
        self.assertEqual(parsed, [policies[0].rules])

    def test_cachedWhileUsed(self) -> None:
        """An authorizer that is in use stays cached, however many others follow. An unused one is freed."""
        cache = AuthorizerCache(SizedCache("tokens", Budget()))
        used = cache.of((ACLPolicy(rules="# used"),), default=True)
        unused = weakref.ref(cache.of((ACLPolicy(rules="# unused"),), default=True))
        for number in range(20):
            cache.of((ACLPolicy(rules=f"# {number}"),), default=True)
        self.assertIs(cache.of((ACLPolicy(rules="# used"),), default=True), used)
        self.assertIsNone(unused())

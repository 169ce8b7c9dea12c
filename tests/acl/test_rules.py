"""Parsing the rules of policies."""

import contextlib
from unittest import mock

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.acl.strategies import rule_texts, valid_rules
from txconsul.acl import rule_parser, rules
from txconsul.acl.policy_merge import merge_policies
from txconsul.acl.resource_types import ACLRule, Policy
from txconsul.acl.rules import read_rules
from txconsul.errors import InvalidRequest


class ReadingTests(SynchronousTestCase):
    """Parsed texts."""

    def refused(self, text: str, error: str) -> None:
        """Check that a text is refused with this error."""
        self.assertEqual(str(self.assertRaises(InvalidRequest, read_rules, text)), error)

    def test_hcl(self) -> None:
        """
        The parser reads cluster-wide rules and rules for names from HCL. A name may stand before or inside the braces,
        and keywords may have upper-case letters.
        """
        text = 'operator = "read"\nkey "a" { policy = "write" }\nKEY { "b" { policy = "list" } c { Policy = "deny" } }'
        self.assertEqual(
            read_rules(text),
            Policy({"operator": "read"}, {"key": (ACLRule("a", "write"), ACLRule("b", "list"), ACLRule("c", "deny"))}),
        )
        text = 'service "web" { policy = "write" intentions = "read" }'
        self.assertEqual(read_rules(text).rules, {"service": (ACLRule("web", "write", "read"),)})

    def test_storedHCL(self) -> None:
        """Invalid HCL gives the same error whether it is read as a new policy or as a stored one."""
        errors = [str(self.assertRaises(InvalidRequest, read, 'key "a" {')) for read in (read_rules, rules.read_stored)]
        self.assertEqual(*errors)

    def test_longGap(self) -> None:
        """
        A rule after three million spaces is parsed. If parsing took quadratic time, this test would run for hours.
        """
        self.assertEqual(read_rules(" " * 3_000_000 + 'ACL = "read"').cluster, {"acl": "read"})

    def test_json(self) -> None:
        """Rules in JSON are read, with names in one object or in a list."""
        one = ACLRule("web", "read"), ACLRule("api", "write")
        for text in (
            '{"service": {"web": {"policy": "read"}, "api": {"policy": "write"}}}',
            '{"service": [{"web": {"policy": "read"}}, {"api": [{"policy": "write"}]}]} and more',
        ):
            self.assertEqual(read_rules(text), Policy({}, {"service": one}))

    def test_nothing(self) -> None:
        """Comments and unknown rules are ignored."""
        for text in ("", "# nothing", 'pantry "x" { policy = "read" }', 'identity "web" { policy = "read" }', "{}"):
            self.assertEqual(read_rules(text), Policy({}, {}))

    def test_once(self) -> None:
        """An argument may be set once; in older stored policies, the last value counts."""
        text = 'acl = "read"\nacl = "write"'
        words = "Each argument can only be defined once"
        self.refused(text, f'Failed to parse ACL rules: The argument "acl" at 2:1 was already set. {words}')
        self.assertEqual(read_rules(text, is_new=False).cluster, {"acl": "write"})

    def test_refused(self) -> None:
        """Errors have Consul's texts."""
        more = "EnterpriseRule:acl.EnterpriseRule{}"
        for text, error in (
            ('acl = "yes"', 'Invalid acl policy: "yes"'),
            ("mesh = 3", 'Invalid mesh policy: "3"'),
            ('operator = "list"', 'Invalid operator policy: "list"'),
            ('key "k" { policy = "x" }', f'Invalid key policy: &acl.KeyRule{{Prefix:"k", Policy:"x", {more}}}'),
            ('event "e" { }', 'Invalid event policy: &acl.EventRule{Event:"e", Policy:""}'),
            (
                'service_prefix "s" { policy = "read" intentions = "list" }',
                "Invalid service_prefix intentions policy: "
                f'&acl.ServiceRule{{Name:"s", Policy:"read", Intentions:"list", {more}}}',
            ),
            ('key_prefix "a" {', "Failed to parse ACL rules: At 1:18: object expected closing RBRACE got: EOF"),
            ("acl = true", "Failed to parse ACL rules: At 1:7: root.acl: unknown type for string *ast.LiteralType"),
            (
                'node = [{ policy = "read" }]',
                "Failed to parse ACL rules: At 1:11: root.node[0]: Name asked for 'key', impossible",
            ),
            ('{"acl": ["x"]}', "Failed to parse ACL rules: At -: root.acl: unknown type for string *ast.ListType"),
        ):
            self.refused(text, error)

    @slow
    def test_anyText(self) -> None:
        """Any text is a policy or refused."""

        @given(rule_texts | st.text(max_size=40) | st.builds("{}{}".format, rule_texts, st.text(max_size=3)))
        def decided(text: str) -> None:
            with contextlib.suppress(InvalidRequest):
                read_rules(text)

        decided()

    def test_plain(self) -> None:
        """
        The fast parser accepts rules in the usual notation, and declines a name with C{$} and a brace. Whenever it
        accepts a text, the result equals that of the full parser.
        """
        for text in (
            '# shop\nkey_prefix "shop/" {\n  policy = "write"\n}\nservice "web" { policy="read" intentions="deny" }',
            'operator = "read" // not more\nacl="write"',
            '{"key": {"a": {"policy": "list"}}, "acl": "read", "node_prefix": {"": {"policy": "read"}}}',
        ):
            self.assertIsNotNone(rule_parser.parse_simple_rules(text))
        self.assertIsNone(rule_parser.parse_simple_rules('key "a" { policy = "read" } key "${b" { policy = "read" }'))

        def same(text: str) -> None:
            if rule_parser.parse_simple_rules(text) is not None:
                plain = read_rules(text)
                with mock.patch.object(rules, "parse_simple_rules", lambda _: None):
                    self.assertEqual(plain, read_rules(text))
                    self.assertEqual(plain, read_rules(text, is_new=False))

        given(valid_rules | rule_texts)(same)()


class MergingTests(SynchronousTestCase):
    """Merging policies."""

    def test_stronger(self) -> None:
        """
        When policies have rules for the same name, merging keeps the strongest: deny, then write, list and read. Access
        to intentions is merged separately, and the original policies are unchanged.
        """
        texts = (
            'key "k" { policy = "read" } service "s" { policy = "read" intentions = "write" } acl = "read"',
            'key "k" { policy = "list" } service "s" { policy = "write" } acl = "write"',
            'key "j" { policy = "deny" } service "s" { policy = "read" intentions = "deny" }',
        )
        policies = [read_rules(text) for text in texts]
        before = [read_rules(text) for text in texts]
        expected = Policy(
            {"acl": "write"},
            {"key": (ACLRule("k", "list"), ACLRule("j", "deny")), "service": (ACLRule("s", "write", "deny"),)},
        )
        self.assertEqual(merge_policies(policies), expected)
        self.assertEqual(policies, before)

    def test_order(self) -> None:
        """The order of the policies does not matter, nor does a duplicate."""

        @given(st.lists(valid_rules, max_size=3).map(lambda texts: [read_rules(text.lower()) for text in texts]))
        def same(policies: list[Policy]) -> None:
            def content(policy: Policy) -> object:
                return policy.cluster, {kind: set(rules) for kind, rules in policy.rules.items()}

            self.assertEqual(
                content(merge_policies([*reversed(policies), *policies])), content(merge_policies(policies))
            )

        same()

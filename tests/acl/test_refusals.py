"""Edges of names, rules and decisions, each of which one condition guards."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.acl import name_validation
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.ignored_restrictions import ignored_restrictions
from txconsul.acl.rule_explanation import RuleSource, explain
from txconsul.acl.rule_parser import parse_simple_rules
from txconsul.acl.rule_warnings import warnings_for_rules
from txconsul.acl.rules import read_rules
from txconsul.acl.token_policies import policies_of
from txconsul.errors import InvalidRequest
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLToken


def decision(rules):
    """Return the permissions of one policy, if the default is to deny."""
    return PolicyAuthorizer([read_rules(rules)], default=False)


class NameTests(SynchronousTestCase):
    """The names of ACL objects."""

    def test_policies(self):
        """A policy name is refused, with the cause, if it is too long, begins with C{builtin/} or has two slashes."""
        for name, cause in (("a" * 129, "Length"), ("builtin/a", "cannot be prefixed"), ("a/b/c", "a single '/'")):
            self.assertIn(cause, str(self.assertRaises(InvalidRequest, name_validation.check_policy_name, name)))
            self.assertFalse(name_validation.is_policy(name))

    def test_others(self):
        """
        Names of roles, auth methods and identities are valid up to their maximum length, and invalid if they are longer
        or contain a quote.
        """
        for is_valid, length in (
            (name_validation.is_role, 256),
            (name_validation.is_auth_method, 128),
            (name_validation.is_identity, 256),
        ):
            self.assertEqual([*map(is_valid, ("a" * length, "a" * (length + 1), 'a"b'))], [True, False, False])


class DecisionTests(SynchronousTestCase):
    """What rules permit."""

    def test_summaries(self):
        """
        C{readable_types} lists a resource type only if all its names are readable. C{writes_service} is true as soon as
        one service is writable.
        """
        reader = decision('node_prefix "" { policy = "read" } service "a" { policy = "read" }')
        self.assertEqual((reader.readable_types, reader.writes_service), ({"node"}, False))
        self.assertTrue(decision('service "a" { policy = "write" }').writes_service)

    def test_wildcard(self):
        """
        Read access to one service allows reading the intention C{*}, but neither the service C{*} nor the intentions of
        another service. Without rules, the intention C{*} is not readable.
        """
        one = decision('service "a" { policy = "read" }')
        asked = (("read", "intention", "*"), ("read", "service", "*"), ("READ", "intention", "b"))
        self.assertEqual([one.may(*question) for question in asked], [True, False, False])
        self.assertFalse(decision("").may("read", "intention", "*"))

    def test_datacenters(self):
        """
        A policy that is limited to dc2 applies in dc2 and when no datacenter is given, but not in dc1. C{explain} warns
        about a source without rules that it has no effect in dc2.
        """
        policy = ACLPolicy(id="p", datacenters=("dc2",))
        token = ACLToken(policies=(ACLLink(id="p"),))
        found = [policies_of(token, {}.get, {"p": policy}.get, name) for name in ("dc1", "dc2", "")]
        self.assertEqual(found, [[], [policy], [policy]])
        self.assertEqual(explain([RuleSource("a", "", None, ("dc2",))], "dc2").warnings, ("a has no effect in dc2",))

    def test_readsAll(self):
        """
        C{reads_all} is true if everything is allowed by default, and false once a rule denies one key, the intentions
        of one service, or the mesh.
        """
        self.assertTrue(PolicyAuthorizer([], default=True).reads_all)
        for rule in (
            'key "a" { policy = "deny" }',
            'service "a" { policy = "read" intentions = "deny" }',
            'mesh = "deny"',
        ):
            self.assertFalse(PolicyAuthorizer([read_rules(rule)], default=True).reads_all, rule)


class ParserTests(SynchronousTestCase):
    """The text of rules."""

    def test_usualNotation(self):
        """The fast parser takes the usual rules."""
        policy = parse_simple_rules('acl = "read" key "a" { policy = "list" }')
        self.assertEqual((policy.cluster, policy.rules), ({"acl": "read"}, {"key": (("a", "list", ""),)}))

    def test_otherNotations(self):
        """
        The fast parser returns C{None} for rules with an unusual field, value or structure, which leaves them to the
        full parser.
        """
        for text in (
            'node "a" { policy = "list" }',
            'node "a" { policy = "read" intentions = "read" }',
            'node "\0" { policy = "read" }',
            '{"acl": "list"}',
            '{"acl": "other"}',
            '{"other": "read"}',
            '{"other": {"a": {"policy": "read"}}}',
            '{"node": {}}',
            '{"node": {"a": [["policy", "read"]]}}',
            '{"node": {"a": {"policy": "read", "other": "deny"}}}',
            '{"node": {"a": {"other": "read"}}}',
            '{"node": {"a": {"policy": "other"}}}',
        ):
            self.assertIsNone(parse_simple_rules(text), text)

    def test_malformed(self):
        """
        Rules with the wrong structure, such as a string in place of a block, are refused with Consul's error texts.
        """
        for text, cause in (
            ('acl "a" { policy = "read" }', "root.acl: unknown type for string"),
            ('node = "read"', "unknown slice type"),
            ('node { a = ["read"] }', "not an object type for struct"),
        ):
            self.assertIn(cause, str(self.assertRaises(InvalidRequest, read_rules, text)))

    def test_ignoredRestrictions(self):
        """A dropped value is named with its reason, if it would take a permission away."""
        base = 'key_prefix "" { policy = "list" } node_prefix "" { policy = "write" } '
        for rules, reason in (
            ('other = ["deny"]', "misspelled"),
            ('nod "a" { policy = "read" }', "misspelled"),
            ('kye_prefix "a" { policy = "read" }', "misspelled"),
            ('node "a" { policy = "Deny" }', "lower case"),
            ('namespace "a" { acl = "deny" }', "namespaces and partitions"),
            ('key "a" { policy = "list" sentinel { code = "x" } }', "Sentinel"),
            ('zzz "a" { policy = "read" }', ""),
            ('zzz = "read"', ""),
            ('partition_prefix "a" { policy = "read" }', ""),
            ('service_prefix "" { policy = "write" } partition_prefix "a" { policy = "read" }', ""),
            ('session_prefix "" { policy = "write" } partition_prefix "a" { policy = "read" }', ""),
        ):
            found = "".join(ignored_restrictions(base + rules, read_rules(base + rules), default=False))
            self.assertIn(reason, found)
            self.assertEqual(bool(found), bool(reason), rules)

    def test_warnings(self):
        """A misspelled field is found in each notation."""
        for text in ('node "a" { polcy = "read" }', 'node { a { polcy = "read" } }', 'node { a = [1, {polcy = ""}] }'):
            self.assertEqual(
                [warning.partition("; ")[2] for warning in warnings_for_rules(text)], ['did you mean "policy"?']
            )

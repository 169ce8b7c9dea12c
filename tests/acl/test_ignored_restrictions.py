"""Restrictions that the parser drops."""

import contextlib
import json

from hypothesis import given
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.acl.strategies import rule_texts, valid_rules
from txconsul.acl.ignored_restrictions import ignored_restrictions
from txconsul.acl.rules import read_rules, read_stored
from txconsul.errors import InvalidRequest

GRANTS = 'key_prefix "shop/" { policy = "write" } service_prefix "" { policy = "write" intentions = "write" }\n'
GRANTS += 'operator = "write"\n'
BLOCKS = (
    *(f'{kind} "default" {{ %s }}' for kind in ("namespace", "namespace_prefix", "partition", "Partition_Prefix")),
    'partition "a" { namespace_prefix "" { %s } }',
    "namespace = { default = { %s } }",
    'node "n" { policy = "read" %s }',
)


def found(text: str, default: bool = False) -> list[str]:
    return [*ignored_restrictions(text, read_rules(text), default=default)]


class RestrictionTests(SynchronousTestCase):
    def test_inBlocks(self) -> None:
        """
        A rule inside a block that the parser ignores, such as a namespace, is reported if it denies access or allows
        less than the rules outside. Other rules in the block are not reported.
        """
        for block in BLOCKS:
            for rule in (
                'key "other" { policy = "deny" }',
                'key "shop/a" { policy = "read" }',
                'key_prefix "shop/a/" { policy = "list" }',
                'service "db" { policy = "write" intentions = "read" }',
                'mesh = "read"',
                'acl = "Deny"',
            ):
                self.assertEqual(len(found(GRANTS + block % rule)), 1, block % rule)
            for rule in ('key "other" { policy = "read" }', 'key "shop/a" { policy = "write" }', 'acl = "read"'):
                self.assertEqual(found(GRANTS + block % rule), [], block % rule)

    def test_defaultAllow(self) -> None:
        """
        If the default is to allow, a rule to read in a block is found, since it takes the permission to write away.
        """
        text = 'namespace "a" { node_prefix "" { policy = "read" } }'
        self.assertEqual((len(found(text)), len(found(text, default=True))), (0, 1))

    def test_elsewhere(self) -> None:
        """
        A restriction that has no effect is reported once, for example if it is misspelled, lacks a name, has a value in
        upper case or is Sentinel code.
        """
        for rule in (
            'namespace "a" { policy = "deny" }',
            'key_prefx "shop/a" { policy = "read" }',
            'intention "db" { policy = "deny" }',
            'service "db" { policy = "write" intention = "deny" }',
            'key "a" { policy = "deny" Policy = "write" }',
            'key_prefix { policy = "deny" }',
            'key "a" { policy = "DENY" }',
            'mesh = "READ"',
            'key "a" { policy = "write" sentinel { code = "main = rule { false }" } }',
        ):
            self.assertEqual(len(found(GRANTS + rule)), 1, rule)

    def test_json(self) -> None:
        """
        Restrictions without effect are also reported in JSON: in namespaces and partitions, under a repeated key, and
        after the first object. Denials that take effect are not reported.
        """
        denial = {"key": {"a": {"policy": "deny"}}}
        for text in (
            json.dumps({"namespace": {"default": denial}}),
            json.dumps({"partition": [{"default": [{"namespace": [{"default": [denial]}]}]}]}),
            json.dumps({"operator": "write", "partition_prefix": {"": {"mesh": "read"}}}),
            '{"operator": "read", "operator": "write"}',
            '{"operator": "write"}' + json.dumps(denial),
        ):
            self.assertEqual(len(found(text)), 1, text)
        for rules in (denial, {"service": [{"a": [{"Policy": "deny", "intentions": "deny"}]}]}):
            self.assertEqual(found(json.dumps(rules), default=True), [])

    @slow
    def test_deepJSON(self) -> None:
        """
        Text after the first JSON object of a stored policy is reported even if the object is nested too deeply for
        Python's JSON parser.
        """
        text = '{"a": ' + "[" * 20_000 + ']} "deny"'
        self.assertEqual(
            [*ignored_restrictions(text, read_stored(text), default=True)],
            ["the text after the first JSON object has no effect"],
        )

    def test_message(self) -> None:
        """The report of a denial inside a namespace names the line, the rule, the reason and the remedy."""
        self.assertEqual(
            found('namespace "default" {\n  key "a" { policy = "deny" }\n}'),
            [
                'line 2: "namespace" "default" "key" "a" "policy" = "deny":'
                " only Consul Enterprise has namespaces and partitions; move the rule out of the block"
            ],
        )

    @given(valid_rules)
    def test_valid(self, text: str) -> None:
        """Rules that take effect are not reported, also by the full parser."""
        self.assertEqual(found("/* */" + text.replace("READ", "read"), default=True), [])

    @given(rule_texts)
    def test_anything(self, text: str) -> None:
        """Whatever the parser accepts is read without an exception."""
        with contextlib.suppress(InvalidRequest):
            [*ignored_restrictions(text, read_stored(text), default=True)]

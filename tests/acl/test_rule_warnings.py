"""Parts of a policy without effect."""

from __future__ import annotations

import doctest

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.acl.strategies import rule_texts, valid_rules
from txconsul.acl import rule_warnings as module
from txconsul.acl.rule_warnings import warnings_for_rules


class RemarkTests(SynchronousTestCase):
    """See L{warnings_for_rules}."""

    def test_documentation(self) -> None:
        """The examples in the docstrings are right."""
        self.assertEqual(doctest.testmod(module).failed, 0)

    def test_unknown(self) -> None:
        """Unknown rules and fields, with the line and the most similar valid name."""
        text = 'acl = "read"\n\nservice "web" {\n  policy = "read"\n  intention = "write"\n}\n'
        text += 'acl_prefix "" { policy = "read" }'
        self.assertEqual(
            warnings_for_rules(text),
            [
                'line 5: unknown field of service "web": "intention" has no effect; did you mean "intentions"?',
                'line 7: unknown rule "acl_prefix" has no effect; did you mean "acl"?',
            ],
        )
        self.assertEqual(
            warnings_for_rules('{"servce": {"a": {"policy": "read"}}}'),
            ['unknown rule "servce" has no effect; did you mean "service"?'],
        )

    def test_elsewhere(self) -> None:
        """Rules of other editions or versions."""
        (one,) = warnings_for_rules('namespace "a" { policy = "read" }')
        self.assertIn("Consul Enterprise", one)
        (one,) = warnings_for_rules('identity "a" { policy = "read" }')
        self.assertIn("any more", one)

    def test_nameless(self) -> None:
        """A rule without a name counts as one for "policy", which gives a warning."""
        for text in ('key_prefix { policy = "write" }', '{"key_prefix": {"policy": "write"}}'):
            (one,) = warnings_for_rules(text)
            self.assertIn('write key_prefix "NAME" { ... }', one)

    def test_unreadable(self) -> None:
        """Invalid HCL is refused by the server."""
        self.assertEqual(warnings_for_rules("key ="), [])

    @given(valid_rules)
    def test_valid(self, text: str) -> None:
        """Valid rules give no warning."""
        self.assertEqual(warnings_for_rules(text), [])

    @slow
    @given(st.text(max_size=40) | rule_texts)
    def test_anything(self, text: str) -> None:
        """Any text is read without an exception."""
        warnings_for_rules(text)

"""Parts of a policy without effect."""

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
        """
        The warning about an unknown rule or field suggests the most similar valid name. For HCL it also gives the line.
        """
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
        """
        The warning about a C{namespace} rule names Consul Enterprise, and the one about an C{identity} rule says that
        the rule is obsolete.
        """
        (one,) = warnings_for_rules('namespace "a" { policy = "read" }')
        self.assertIn("Consul Enterprise", one)
        (one,) = warnings_for_rules('identity "a" { policy = "read" }')
        self.assertIn("any more", one)

    def test_nameless(self) -> None:
        """A C{key_prefix} rule without a name, in HCL or JSON, gives a warning that shows where the name belongs."""
        for text in ('key_prefix { policy = "write" }', '{"key_prefix": {"policy": "write"}}'):
            (one,) = warnings_for_rules(text)
            self.assertIn('write key_prefix "NAME" { ... }', one)

    def test_unreadable(self) -> None:
        """Text that is not valid HCL gives no warnings, because the server refuses it anyway."""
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

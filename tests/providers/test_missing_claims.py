"""Patterns in selectors and claim assertions, for a login that lacks the claim."""

import re
from itertools import product

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.providers.identity_schema import IdentitySchema
from txconsul.records.filter import filter_for

SCHEMA = IdentitySchema({"value": dict[str, str]}, [])


def admits(selector, **claims):
    fields = SCHEMA.identity({"value": claims}).fields
    return bool(filter_for(selector, type(fields)).select([fields]))


def is_true_in_consul(selector, **claims):
    """Evaluate a selector whose claims are x or missing, and whose patterns match x. A missing claim matches all."""
    selector = re.sub(r'value.a matches "[^"]*"', "True", selector)
    selector = re.sub(r'value.a not matches "[^"]*"', str("a" not in claims), selector)
    return eval(selector.replace('value.b == "x"', str("b" in claims)))


class MissingClaimTests(SynchronousTestCase):
    def test_pattern(self):
        """A pattern admits only the login whose claim matches."""
        results = [admits('value.a matches "x$"', **claims) for claims in ({"a": "x"}, {"a": "y"}, {"b": "x"}, {})]
        self.assertEqual(results, [True, False, False, False])

    def test_patternForEmptyText(self):
        """A pattern that matches the empty text admits a login without the claim."""
        self.assertTrue(admits('value.a matches "^(x)?$"'))

    def test_negated(self):
        """A negated pattern does not admit a login without the claim."""
        self.assertFalse(admits('not value.a matches "x"'))

    def test_negatedTwice(self):
        """Two negations do not admit a login without the claim either."""
        self.assertFalse(admits('not (value.b == "y" or not value.a matches "x")'))

    def test_notMatches(self):
        """The operator "not matches" is true for a missing claim, as in Consul."""
        self.assertTrue(admits('value.a not matches ".*"'))

    def test_emptyText(self):
        """A missing claim does not equal the empty text, as in Consul."""
        self.assertFalse(admits('value.a == ""'))

    @slow
    def test_noLoginGains(self):
        """A selector admits no login that Consul refuses."""
        tests = [f'value.a {operator} "{text}"' for operator in ("matches", "not matches") for text in ("x", ".*")]
        parts = [f"{sign}{test}" for sign in ("", "not ") for test in [*tests, 'value.b == "x"']]
        for sign, first, joint, second in product(("", "not "), parts, ("and", "or"), parts):
            selector = f"{sign}({first} {joint} {second})"
            for claims in ({}, {"a": "x"}, {"b": "x"}):
                self.assertLessEqual(admits(selector, **claims), is_true_in_consul(selector, **claims), selector)

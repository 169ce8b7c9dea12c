"""Any template in the log is applied or refused, with little work and little of Python's stack."""

import contextlib
from io import BytesIO
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import seeds, slow
from tests.counting import at_most_lines, little_stack
from tests.state.driving import Driven
from tests.state.random_templates import formula_of_height, pattern_of_height, random_name, random_template, template
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest
from txconsul.records.command import Command


class TemplateEntryTests(SynchronousTestCase):
    """Entries with templates that no endpoint has checked."""

    def setUp(self) -> None:
        self.driven = Driven()

    def apply(self, query: PreparedQuery) -> InvalidRequest | None:
        """Apply an entry, and return its result."""
        with little_stack():
            return self.driven.apply(Command.PREPARED_QUERY, PreparedQueryRequest(op="create", query=query))

    @slow
    def test_random(self) -> None:
        """Neither applying nor using a random template has an unexpected error, or takes long."""
        for seed in seeds("templates", 200):
            random = Random(seed)
            for _ in range(20):
                query = random_template(random)
                try:
                    with at_most_lines(3_000_000):
                        self.apply(query)
                    with little_stack(), contextlib.suppress(InvalidRequest):
                        self.driven.store.prepared_queries.resolve(query.name + random_name(random), "")
                except Exception as error:
                    self.fail(f"seed {seed}: {error!r} for {query!r:.2000}")

    def test_oddNumbers(self) -> None:
        """A string that is no float is refused with Go's error."""
        for text, reason in (
            ("0x1p9999", "value out of range"),
            ("0xp1", "invalid syntax"),
            ("0x.p1", "invalid syntax"),
            ("\u0131nf", "invalid syntax"),
            ("1" * 200_000 + "x", "invalid syntax"),
            ("0x" + "1" * 200_000, "invalid syntax"),
        ):
            refusal = self.apply(template("${name.full + 1.0}", name=text))
            self.assertIn(f'strconv.ParseFloat: parsing "{text}": {reason}', str(refusal))

    def test_beyondLimitsOfRequests(self) -> None:
        """
        A template in the log that is longer and more deeply nested than a request may be is applied, and is resolved
        after a snapshot is restored.
        """
        name = "a" * 20_000
        self.assertIsNone(self.apply(template(formula_of_height(760), pattern_of_height(400), name)))
        restored = Driven()
        list(restored.machine.restore(BytesIO(b"".join(self.driven.machine.freeze()))))
        service = restored.store.prepared_queries.resolve(name, "").service
        self.assertEqual((service.service, service.tags), ("1", ("a,,",)))

    def test_committedByConsul(self) -> None:
        """A template with more parentheses, groups and instructions than a request may have is applied and resolved."""
        text = "${" + "(" * 100 + "match(100)" + ")" * 100 + "}"
        regexp = "(" * 100 + "q" + ")" * 100 + "|" + "b{1000}" * 5
        self.assertIsNone(self.apply(template(text, regexp, "q")))
        self.assertEqual(self.driven.store.prepared_queries.resolve("q", "").service.service, "q")

    def test_highPattern(self) -> None:
        """
        A template whose regular expression is nested 1,000 levels deep is accepted, and one with 1,001 levels is
        refused.
        """
        self.assertIsNone(self.apply(template(regexp=pattern_of_height(1000))))
        self.assertIn("nests too deeply", str(self.apply(template(regexp=pattern_of_height(1001)))))

    def test_highUnusedPattern(self) -> None:
        """
        A part of a regular expression that is repeated zero times may be nested deeper than the limit, since 0.9.0
        applies such an entry.
        """
        self.assertIsNone(self.apply(template(regexp=f"({pattern_of_height(3000)}){{0}}")))

    @slow
    def test_widePatterns(self) -> None:
        """The work grows with the sum of the lengths of the regular expression and the name, not with their product."""
        size = 2000
        for regexp in (
            "[" + "a" * size + "]",
            "(?i)[" + "".join([chr(0x4E00 + 2 * number) for number in range(size)]) + "]",
            "[" + r"\W\pN" * size + "]",
            "(" + "|" * size + ")x",
            "(?:" + "b|" * size + "b)*?$",
        ):
            with at_most_lines(500 * size):
                self.assertIsNone(self.apply(template(regexp=regexp, name="b" * size)))

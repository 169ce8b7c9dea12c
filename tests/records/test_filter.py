"""Filters: each operator with each type of field, errors, and the time for an expression."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.counting import at_most_lines
from tests.records.filter_rows import EMPTY, FULL, Row
from txconsul.language.bexpr_grammar import MATCHES_MAX, BadExpression
from txconsul.language.regexp.matching import TooCostly
from txconsul.records import filter
from txconsul.records.agent import AgentProxy, AgentServiceResponse, AgentUpstream
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode, Node, ServiceNode
from txconsul.records.catalog.services import NodeService
from txconsul.records.filter import filter_for
from txconsul.records.filter_fields import HIDDEN, selectable_fields
from txconsul.records.health import HealthCheck


def says(expression: str, row: Record) -> bool:
    """Return whether the row passes."""
    return filter_for(expression, type(row)).matches(row)


class Refusals(SynchronousTestCase):
    """Helper for error texts."""

    def refusal(self, expression: str, record: type[Record] = Row) -> str:
        """Return the error text without its common prefix."""
        text = str(self.assertRaises(BadExpression, filter_for, expression, record))
        start = "Failed to create boolean expression evaluator: "
        self.assertTrue(text.startswith(start), text)
        return text.removeprefix(start)


class OperatorTests(Refusals):
    """Each operator with each type of field."""

    def both(self, expression: str, full: bool, empty: bool) -> None:
        """Check the result for a row with all fields, and for one with none."""
        self.assertEqual((says(expression, FULL), says(expression, EMPTY)), (full, empty), expression)

    def test_texts(self) -> None:
        """A filter can test a string field for equality, for a substring, and against a regular expression."""
        self.both("Name == web", True, False)
        self.both('Name != "web"', False, True)
        self.both("Name contains eb", True, False)
        self.both("eb not in Name", False, True)
        self.both("Name not contains `x`", True, True)
        self.both('Name matches "^w.b$"', True, False)
        self.both('Name not matches "^w.b$"', False, True)
        self.both('Name == ""', False, True)
        self.both('Key == "a/b" and Key matches "^a" and "/" in Key', True, False)

    def test_numbers(self) -> None:
        """
        A filter can compare a number field with a value in decimal, hexadecimal, octal, binary or floating-point
        notation.
        """
        self.both("Port == 80", True, False)
        self.both('Port == "0x50"', True, False)
        self.both('Port == "0120"', True, False)
        self.both('Port == "0b101_0000"', True, False)
        self.both("Port != -1", True, True)
        self.both("Big == 18446744073709551615", True, False)
        self.both("Share == 0.5", True, False)
        self.both('Share != "5e-1"', False, True)

    def test_truthValues(self) -> None:
        """A filter accepts C{true}, C{T}, C{TRUE} and C{1} as true, and C{false}, C{F} and C{0} as false."""
        for word in ("true", "T", '"1"', "TRUE", "1"):
            self.both(f"On == {word}", True, False)
        for word in ("false", "F", '"0"'):
            self.both(f"On != {word}", True, False)

    def test_lists(self) -> None:
        """
        A filter can test whether a list contains a value or is empty. A bytes field is treated as a list of numbers.
        """
        self.both("blue in Tags", True, False)
        self.both("Tags contains blue", True, False)
        self.both("Tags not contains blue", False, True)
        self.both("Tags is empty", False, True)
        self.both("Tags is not empty", True, False)
        self.both("81 in Ports", True, False)
        self.both("2 in Raw", True, False)
        self.both("Raw is empty", False, True)

    def test_maps(self) -> None:
        """A filter can test whether a map has a key or is empty, regardless of the type of its values."""
        self.both("zone in Meta", True, False)
        self.both("Meta contains zone", True, False)
        self.both("zone not in Meta", False, True)
        self.both("Meta is empty", False, True)
        self.both("Config is not empty and a in Config", True, False)
        self.both("lan in Addresses", True, False)

    def test_keys(self) -> None:
        """A key selects its value, which has the operators of its type."""
        self.both("Meta.zone == north", True, False)
        self.both('Meta["os.name"] contains lin', True, False)
        self.both("Meta[ `zone` ] matches `h$`", True, False)
        self.both("Addresses.lan.Port == 8001", True, False)
        self.both("b in Lists.X", True, False)
        self.both("Lists.X is empty", False, True)

    def test_emptyTextUsesNoIndex(self):
        """A comparison with the empty text is not looked up in an index, which lacks the records without that key."""
        self.assertEqual(filter_for('Meta.a == "" and Meta.b == x', Row).required, {("Meta", "b"): "x"})

    def test_absentKeys(self) -> None:
        """In a filter, a missing map key counts as the empty text. If the map has no texts, it equals no value."""
        for row in (FULL, EMPTY):
            for expression, expected in (
                ("Meta.no == a", False),
                ("Meta.no != a", True),
                ("a in Meta.no", False),
                ("a not in Meta.no", True),
                ("Meta.no matches x", False),
                ('Meta.no matches "^$"', True),
                ('Meta.no not matches "^$"', False),
                ("not Meta.no matches x", True),
                ('Meta.no == ""', True),
                ('Meta.no != ""', False),
                ("Meta.no not matches x", True),
                ("Lists.no is empty", True),
                ("Lists.no is not empty", False),
                ("Addresses.no.Port == 0", False),
                ("Addresses.no.Port != 0", True),
            ):
                self.assertEqual(says(expression, row), expected, expression)

    def test_anyOfSeveral(self) -> None:
        """A selector through a list matches if any item does, also with negated operators."""
        self.both("Checks.Status == warning", True, False)
        self.both("Checks.Status != warning", True, False)
        self.both("not Checks.Status == warning", False, True)
        self.both("Checks.Status not matches ing", False, False)
        self.both("a in Checks.Tags", True, False)
        self.both("Checks.Tags is empty", True, False)
        self.both("Checks is empty", False, True)

    def test_records(self) -> None:
        """A selector can pass through nested records; a missing one has the zero value."""
        self.both("Weights.Passing == 4", True, False)
        self.both("Weights.Passing == 0", False, True)
        self.assertTrue(says("Node.Node == n", CheckServiceNode(node=Node(node="n"))))
        self.assertFalse(says("Node.Node == n", CheckServiceNode()))
        self.assertTrue(says('Node.Meta is empty and Service.Port == 0 and Service.ID == ""', CheckServiceNode()))

    def test_structure(self) -> None:
        """C{and} has priority over C{or}; C{not} applies to what follows it."""
        self.both("Name == web or Name == x and Port == 1", True, False)
        self.both("(Name == web or Name == x) and Port == 1", False, False)
        self.both("not Name == web and Port == 80", False, False)
        self.both("not (Name == web and Port == 80)", False, True)
        self.both("not not Name == web", True, False)
        self.both("Name == web and Port == 80 and On == true and Big != 0", True, False)
        self.both("Name == x or Port == 1 or On == true", True, False)

    def test_misused(self) -> None:
        """An unsupported operator is refused with its name."""
        texts = ("Name", "Key", "Meta.zone")
        numbers = ("Port", "Big", "Share", "On")
        holders = ("Tags", "Meta", "Raw", "Config")
        records = ("Checks", "Addresses.lan", "Weights")
        for fields, operators in (
            (texts, {"is empty": "Is Empty", "is not empty": "Is Not Empty"}),
            (numbers, {"contains 1": "In", "matches 1": "Matches", "is empty": "Is Empty"}),
            (holders, {"== 1": "Equal", "!= 1": "Not Equal", "not matches 1": "Not Matches"}),
            (records, {"== 1": "Equal", "not contains 1": "Not In", "matches 1": "Matches"}),
            (records[1:], {"is empty": "Is Empty"}),
        ):
            for field in fields:
                for operator, name in operators.items():
                    expected = f'Invalid match operator "{name}" for selector "{field}"'
                    self.assertEqual(self.refusal(f"{field} {operator}"), expected)


class RefusalTests(Refusals):
    """Errors for a type of record."""

    def test_selectors(self) -> None:
        """
        A selector for a field that is unknown, hidden or without a fixed type is refused. The error quotes the selector
        up to its first invalid part.
        """
        for selector, shown in (
            ("Nope", "Nope"),
            ("name", "name"),
            ("Name.x.y", "Name.x"),
            ("Meta.a.b", "Meta.a.b"),
            ("Config.a", "Config.a"),
            ("Checks.Nope", "Checks.Nope"),
            ("Anything", "Anything"),
            ("CreateIndex", "CreateIndex"),
            ('Addresses["a.b"].Nope', "Addresses.a.b.Nope"),
        ):
            self.assertEqual(self.refusal(f"{selector} == 1"), f'Selector "{shown}" is not valid')

    def test_values(self) -> None:
        """
        A filter is refused if a value cannot be parsed as its field's type or is out of range, and the error names the
        value, the field and the reason.
        """
        for field, word, function, why in (
            ("Port", "eighty", "ParseInt", "invalid syntax"),
            ("Port", '"08"', "ParseInt", "invalid syntax"),
            ("Port", '"1__0"', "ParseInt", "invalid syntax"),
            ("Port", "9223372036854775808", "ParseInt", "value out of range"),
            ("Port", "1" * 200, "ParseInt", "value out of range"),
            ("Big", "-1", "ParseUint", "invalid syntax"),
            ("Big", "18446744073709551616", "ParseUint", "value out of range"),
            ("On", "yes", "ParseBool", "invalid syntax"),
            ("Share", "half", "ParseFloat", "invalid syntax"),
            ("Share", '"1e999"', "ParseFloat", "value out of range"),
        ):
            shown = word.strip('"')
            expected = (
                f'Failed to coerce value "{shown}" for selector "{field}": strconv.{function}: parsing "{shown}": {why}'
            )
            self.assertEqual(self.refusal(f"{field} == {word}"), expected)
        self.assertIn("ParseUint", self.refusal("300 in Raw"))

    def test_patterns(self) -> None:
        """A filter with an invalid regular expression is refused with the parser's error."""
        expected = 'Failed to compile regular expression "(": error parsing regexp: missing closing ): `(`'
        self.assertEqual(self.refusal('Name matches "("'), expected)

    def test_limits(self) -> None:
        """The length of the text, the number of matches and patterns, and the size of all patterns are limited."""
        many = " or ".join(["Port == 1"] * MATCHES_MAX)
        filter_for(many, Row)
        self.assertIn("exceeds the limit (512)", self.refusal(many + " or Port == 1"))
        self.assertIn("exceeds the limit (8192)", self.refusal("Name == " + "a" * filter.TEXT_MAX))
        patterns = " or ".join(["Name matches a"] * filter.PATTERNS_MAX)
        filter_for(patterns, Row)
        self.assertIn("exceeds the limit (32)", self.refusal(patterns + " or Name matches a"))
        self.assertIn("too large", self.refusal(" or ".join(['Name matches "a{900}"'] * 5)))

    @slow
    def test_tooCostly(self) -> None:
        """
        A filter raises L{TooCostly} if its pattern needs too many states for the given rows, and can be used again
        afterwards.
        """
        costly = filter_for('Name matches "[ab]*a[ab]{900}c"', Row)
        rows = [Row(name="".join("ab"[n >> i & 1] for i in range(12)) * 200) for n in range(9)]
        self.assertRaises(TooCostly, costly.select, rows)
        self.assertEqual(costly.select([EMPTY]), [])


class FieldTests(SynchronousTestCase):
    """The fields of records that endpoints filter."""

    def paths(self, record: type[Record]) -> set[str]:
        """Return the names of the fields."""
        return set(selectable_fields(record))

    def test_hidden(self) -> None:
        """Hidden fields exist, so that a renamed one does not become visible by mistake."""
        for record, names in HIDDEN.items():
            self.assertLessEqual(names, set(record.__struct_fields__), record.__name__)

    def test_agent(self) -> None:
        """
        Filters on an agent's services cannot select C{ContentHash}, C{Datacenter}, C{Locality} or a proxy's or
        upstream's C{Config}, but can select an upstream's C{Datacenter}.
        """
        self.assertFalse(self.paths(AgentServiceResponse) & {"ContentHash", "Datacenter", "Locality"})
        self.assertNotIn("Config", self.paths(AgentProxy))
        self.assertFalse(self.paths(AgentUpstream) & {"Config", "CentrallyConfigured"})
        self.assertIn("Datacenter", self.paths(AgentUpstream))

    def test_catalog(self) -> None:
        """
        Filters on catalog records can select fields by their API names, but not a check's C{Definition}, a service's
        C{Locality}, its sidecar definition or a proxy's C{Config}.
        """
        node = {"Address", "Datacenter", "ID", "Meta", "Node", "Partition", "PeerName", "TaggedAddresses"}
        self.assertEqual(self.paths(Node), node)
        self.assertEqual(self.paths(CheckServiceNode), {"Checks", "Node", "Service"})
        self.assertNotIn("Definition", self.paths(HealthCheck))
        self.assertLessEqual({"ServiceTags", "ServiceProxy", "NodeMeta"}, self.paths(ServiceNode))
        self.assertNotIn("Locality", self.paths(NodeService))
        self.assertTrue(says("Proxy.Upstreams.DestinationName != x or Connect.Native == false", NodeService()))
        for selector in ("Proxy.Config", "Connect.SidecarService", "Proxy.Upstreams.Config"):
            self.assertRaises(BadExpression, filter_for, f"{selector} is empty", NodeService)


class SelectionTests(SynchronousTestCase):
    """Filters for many records."""

    def test_select(self) -> None:
        """
        C{select} returns the matching rows in their order, and C{select_values} returns the matching items of a map
        with their keys.
        """
        rows = [Row(port=n % 3) for n in range(9)]
        ones = filter_for("Port == 1", Row)
        self.assertEqual(ones.select(rows), [rows[1], rows[4], rows[7]])
        self.assertEqual(ones.select_values({"a": rows[0], "b": rows[1]}), {"b": rows[1]})

    def test_kept(self) -> None:
        """A filter is compiled once, and the memory of cached ones is limited."""
        self.assertIs(filter_for("Port == 1", Row), filter_for("Port == 1", Row))
        for number in range(30):
            filter_for(f"Port == {number}" + " " * 8000, Row)
        self.assertLessEqual(filter._filters.size, filter.CACHED_FILTERS_BYTES)
        self.assertIsNone(filter._filters.get(("Port == 1", Row)))

    def test_statesAreForgotten(self) -> None:
        """A cached filter does not keep all states of its patterns."""
        found = filter_for('Name matches "q$"', Row)
        found.select([Row(name="".join(map(chr, range(0x400, 0x400 + 9000))))])
        self.assertLess(sum(one.kept for one in found._patterns.all), 4000)
        self.assertEqual(found.select([Row(name="q")]), [Row(name="q")])

    def test_cheap(self) -> None:
        """A comparison runs only a few lines for each instance."""
        rows = [CheckServiceNode(service=NodeService(port=80 + n % 3)) for n in range(3000)]
        port = filter_for("Service.Port == 80", CheckServiceNode)
        with at_most_lines(15 * len(rows)):
            self.assertEqual(len(port.select(rows)), 1000)


# ---- any expression, compared with a simple evaluation ----

_SELECTORS: dict[str, Any] = {
    "Name": lambda row: row.name,
    "Tags": lambda row: row.tags or (),
    "Meta": lambda row: row.meta or {},
    "Meta.k": lambda row: (row.meta or {}).get("k"),
    "Port": lambda row: row.port,
}
_WORDS = st.sampled_from(["a", "b", "ab", "k"])


def _question(selector: str, operator: str, word: str) -> tuple[str, Any]:
    """Return the text of a match, and a Python function with the same result."""
    read = _SELECTORS[selector]
    negated = "not" in operator or operator == "!="
    if operator in ("==", "!="):
        answer: Any = lambda row: read(row) == (int(word) if selector == "Port" else word)  # noqa: E731
    elif "empty" in operator:
        return f"{selector} {operator}", lambda row: (not read(row)) is not negated
    else:
        answer = lambda row: word in (read(row) or ())  # noqa: E731
    text = f"{word} {operator} {selector}" if operator.endswith("in") else f"{selector} {operator} {word}"
    return text, lambda row: answer(row) is not negated


def _questions(selector: str, operators: list[str], words: Any = _WORDS) -> Any:
    return st.builds(_question, st.just(selector), st.sampled_from(operators), words)


_MEMBER = ["in", "not in", "contains", "not contains"]
_LEAVES = st.one_of(
    _questions("Name", ["==", "!=", *_MEMBER]),
    _questions("Meta.k", ["==", "!=", *_MEMBER]),
    _questions("Tags", [*_MEMBER, "is empty", "is not empty"]),
    _questions("Meta", [*_MEMBER, "is empty", "is not empty"]),
    _questions("Port", ["==", "!="], st.sampled_from(["0", "1", "-1"])),
)
_TREES = st.recursive(
    _LEAVES,
    lambda inner: st.one_of(
        st.builds(lambda a: (f"not ({a[0]})", lambda row: not a[1](row)), inner),
        st.builds(lambda a, b: (f"({a[0]}) and ({b[0]})", lambda row: a[1](row) and b[1](row)), inner, inner),
        st.builds(lambda a, b: (f"(({a[0]}) or {b[0]})", lambda row: a[1](row) or b[1](row)), inner, _LEAVES),
    ),
    max_leaves=12,
)
_ROWS = st.builds(
    Row,
    name=_WORDS,
    port=st.integers(-1, 1),
    tags=st.none() | st.lists(_WORDS, max_size=3).map(tuple),
    meta=st.none() | st.dictionaries(_WORDS, _WORDS, max_size=3),
)
_SCRAPS = st.sampled_from(
    [*'.[]"`() 10-a\\\né\udc80*|+', "Name", "Tags", "Meta", "not ", " and ", " or ", " in ", "==", "!=", " is empty"]
) | st.sampled_from([" contains ", " matches ", "{3}", "(?i)"])


class PropertyTests(SynchronousTestCase):
    """Any expressions."""

    @given(_TREES, st.lists(_ROWS, max_size=5))
    def test_meaning(self, tree: tuple[str, Any], rows: list[Row]) -> None:
        """A random filter expression selects the same rows as an equivalent Python function."""
        text, naive = tree
        self.assertEqual(filter_for(text, Row).select(rows), [row for row in rows if naive(row)], text)

    @settings(max_examples=tries(40))
    @given(st.lists(_SCRAPS, max_size=30).map("".join) | st.text(max_size=40))
    def test_anything(self, text: str) -> None:
        """Any text is a filter or refused with the declared exception, with little work."""
        with at_most_lines(1_000_000):
            try:
                found = filter_for(text, Row)
            except BadExpression:
                pass
            else:
                self.assertIn(found.matches(FULL), (True, False))

"""Go's text templates. The expected results are those of Go's own package."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from txconsul.language.go.printf import plain
from txconsul.language.template.evaluation import Caller, render
from txconsul.language.template.functions import BadTemplate, arguments

WORDS = [
    "{{",
    "}}",
    "{{-",
    "-}}",
    "|",
    "(",
    ")",
    '"a"',
    '"%d"',
    "`b`",
    "1",
    "-2",
    "0x1f",
    "1.5",
    ".",
    "$",
    "$x",
    ":=",
    "=",
    ",",
    "/*",
    "*/",
    ".Name",
    "if",
    "else",
    "end",
    "range",
    "with",
    "break",
    "continue",
    "eq",
    "lt",
    "and",
    "or",
    "not",
    "len",
    "index",
    "slice",
    "print",
    "printf",
    "println",
    "upper",
    "true",
    "nil",
    "define",
]


def field(holder: Any, name: str, given: list[Any]) -> Any:
    """A field that every value has."""
    if name != "Name":
        raise BadTemplate(f"can't evaluate field {name}")
    return f"<{holder}>"


CALLER = Caller({"upper": arguments("upper", 1)(lambda text: str(text).upper())}, field, plain)


class TemplateTests(SynchronousTestCase):
    """Templates for the list a, b, c."""

    def check(self, results: dict[str, str]) -> None:
        """Check the result of each template."""
        for text, result in results.items():
            self.assertEqual(render(text, CALLER, ["a", "b", "c"]), result, text)

    def test_space(self) -> None:
        """A dash in the braces removes the adjacent white space; comments are removed."""
        self.check(
            {
                " a  {{- 1 -}}  b  {{ 2 -}} c": " a1b  2c",
                "a {{/* b */}} c": "a  c",
                "a {{- /* b */ -}} c": "ac",
                "{{-1}}": "-1",
            }
        )

    def test_pipelines(self) -> None:
        """The value before a bar is the last argument of the next function."""
        self.check(
            {
                '{{"a" | upper}}': "A",
                '{{"a" | printf "%s-%s" "b"}}': "b-a",
                '{{printf "%s" (upper "a") | len}}': "1",
                "{{(index . 1).Name}}": "<b>",
                "{{$.Name}}": "<['a', 'b', 'c']>",
            }
        )

    def test_choices(self) -> None:
        """C{if} and C{with} run their content if the value is not empty."""
        self.check(
            {
                '{{if ""}}a{{else if 0}}b{{else}}c{{end}}': "c",
                '{{with "x"}}{{.}}{{else}}no{{end}}': "x",
                '{{with ""}}{{.}}{{else with "y"}}{{.}}{{end}}': "y",
                "{{if and true (gt (len .) 2)}}yes{{end}}": "yes",
                '{{or 0 "" "x"}}{{and 1 0 2}}{{not 1}}': "x0false",
            }
        )

    def test_repetition(self) -> None:
        """C{range} runs for each element, or its C{else} if there is none."""
        self.check(
            {
                "{{range .}}{{.}}{{end}}": "abc",
                "{{range $i, $e := .}}{{$i}}{{$e}}{{end}}": "0a1b2c",
                "{{range slice . 0 0}}a{{else}}none{{end}}": "none",
                '{{range .}}{{if eq . "a"}}{{continue}}{{end}}{{.}}{{break}}{{end}}{{len .}}': "b3",
            }
        )

    def test_variables(self) -> None:
        """A variable exists until the end of its block; C{=} changes that of an outer block."""
        self.check(
            {
                "{{$a := 1}}{{if true}}{{$a := 3}}{{$a}}{{end}}{{$a}}": "31",
                "{{$a := 1}}{{if true}}{{$a = 3}}{{end}}{{$a}}": "3",
            }
        )

    def test_printing(self) -> None:
        """The results of invalid formats contain the errors, as in Go."""
        self.check(
            {
                '{{printf "%05d|%-3s|%3s|%q|%x|%X|%t|%.2f|%%" 42 "a" "b" "c" 255 "hi" true 1.5}}': (
                    '00042|a  |  b|"c"|ff|6869|true|1.50|%'
                ),
                "{{1234567.0}} {{0.5}}": "1.234567e+06 0.5",
                '{{printf "%d" "x"}} {{printf "%d"}} {{printf "a" 1}}': "%!d(string=x) %!d(MISSING) a%!(EXTRA int=1)",
                '{{print "a" 1 2 "b"}}{{println 1 "c"}}': "a1 2b1 c\n",
            }
        )

    def test_refusals(self) -> None:
        """Errors have a reason."""
        for text, words in (
            ("{{if true}}a", "{{if}} without {{end}}"),
            ("{{end}}", "unexpected {{end}}"),
            ("{{break}}", "{{break}} outside {{range}}"),
            ("{{$x}}", 'undefined variable "$x"'),
            ('{{"a" "b"}}', 'can\'t give argument to non-function "a"'),
            ('{{eq 1 "a"}}', "incompatible types for comparison"),
            ("{{upper}}", "wrong number of args for upper: want 1 got 0"),
            ("{{(1}}", "unclosed left paren"),
            ('{{define "x"}}{{end}}', "{{define}} cannot be used here"),
            ("{{index . 7}}", "index out of range: 7"),
            ("{{range 5}}{{end}}", "range can't iterate over 5"),
            ("{{if 1}}" * 100 + "{{end}}" * 100, "more than 64 actions in each other"),
            ("{{" + "(" * 100 + "1" + ")" * 100 + "}}", "more than 64 parentheses in each other"),
            ("{{1" + "|print" * 5000 + "}}", "a pipeline has too many stages"),
        ):
            error = self.assertRaises(BadTemplate, render, text, CALLER, [])
            self.assertEqual(str(error), words, text[:50])

    @settings(max_examples=tries(50))
    @given(st.lists(st.sampled_from(WORDS), max_size=16).map(" ".join))
    def test_anyTemplate(self, text: str) -> None:
        """Any text gives a result, or is refused."""
        try:
            self.assertIsInstance(render(text, CALLER, ["a"]), str)
        except BadTemplate:
            return

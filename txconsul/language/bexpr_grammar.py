"""
The grammar of C{?filter=} expressions.

This is a parsing expression grammar with one method for each rule. An error reports the furthest position that was
reached, and everything that was expected there. So each rule tries the alternatives of go-bexpr in its order. Two
implementations differ, with the same results: chains of C{and}, C{or} and C{not} are loops, and the rule that can be
tried twice at one position is cached, since go-bexpr's time doubles with each parenthesis.

Source: the grammar of hashicorp/go-bexpr 0.1.2, which Consul 1.21 uses, and Consul's page on filtering.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from enum import Enum

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import unquote

#: Maximum nesting of parentheses. Each level uses several Python stack frames. go-bexpr has no limit, but takes minutes
#: before this depth.
DEPTH_MAX = 50
#: Match expressions in one filter. Each is evaluated for every record.
MATCHES_MAX = 512
#: Pairs of parentheses in one filter.
GROUPS_MAX = 2 * MATCHES_MAX
#: Parts of one selector, and C{not}s in a row.
SELECTOR_PARTS_MAX = NEGATIONS_MAX = 32


class BadExpression(InvalidRequest):
    """The expression has a syntax error, or does not fit the records."""


class Operator(Enum):
    """The operator of a match. The value is its name in errors."""

    EQUAL = "Equal"
    NOT_EQUAL = "Not Equal"
    IN = "In"
    NOT_IN = "Not In"
    IS_EMPTY = "Is Empty"
    IS_NOT_EMPTY = "Is Not Empty"
    MATCHES = "Matches"
    NOT_MATCHES = "Not Matches"


class Match(msgspec.Struct, frozen=True):
    """One match. C{value} is the text in the expression, None where the operator takes no value."""

    selector: tuple[str, ...]
    operator: Operator
    value: str | None


class And(msgspec.Struct, frozen=True):
    """All of the operands."""

    parts: tuple[Expression, ...]


class Or(msgspec.Struct, frozen=True):
    """At least one of the operands."""

    parts: tuple[Expression, ...]


class Not(msgspec.Struct, frozen=True):
    """The negation of the operand."""

    part: Expression


Expression = Match | And | Or | Not


def parse(text: str) -> Expression:
    """
    Parse an expression.

    @raise BadExpression: a syntax error. The message has the line, the column and, in brackets, the byte offset.
    """
    return _Parser(text).parse()


class _Class(msgspec.Struct, frozen=True):
    """A class of characters: the pattern that errors show, and a function that matches one or more of them."""

    name: str
    match: Callable[[str, int], re.Match[str] | None]


def _class(pattern: str) -> _Class:
    return _Class(pattern, re.compile(f"{pattern}+").match)


_SPACE = _class(r"[ \t\r\n]")
_WORD = _class("[a-zA-Z0-9_]")
_DIGIT = _class("[0-9]")
_LETTER = _Class("[a-zA-Z]", re.compile("[a-zA-Z]").match)
_FIRST_DIGIT = _Class("[1-9]", re.compile("[1-9]").match)
_ANY = _Class(".", re.compile("(?s).").match)

#: The operators between a selector and a value, with the words of each, in the order in which they are tried.
_WORDED = (
    (Operator.IN, ("contains",)),
    (Operator.NOT_IN, ("not", "contains")),
    (Operator.MATCHES, ("matches",)),
    (Operator.NOT_MATCHES, ("not", "matches")),
)
_EMPTINESS = ((Operator.IS_EMPTY, ("is", "empty")), (Operator.IS_NOT_EMPTY, ("is", "not", "empty")))
_MEMBERSHIP = ((Operator.IN, ("in",)), (Operator.NOT_IN, ("not", "in")))


class _Parser:
    """
    Each rule returns its result, or None with C{at} reset to where the rule started.

    @ivar inverted: the parser is in an odd number of negative look-aheads, where a match counts as the failure.
    """

    def __init__(self, text: str) -> None:
        self.text = text
        self.at = 0
        self.depth = 0
        self.inverted = False
        self.furthest = 0
        self.expected: set[str] = set()
        self.errors: dict[str, None] = {}
        self.cache: dict[int, tuple[Expression | None, int]] = {}
        self.matches: set[int] = set()  # their positions
        self.selector: tuple[tuple[int, bool], tuple[str, ...] | None, int] = (-1, False), None, 0

    def parse(self) -> Expression:
        """Parse the whole text."""
        try:
            self.text.encode()
        except UnicodeEncodeError as error:
            raise BadExpression(f"{self._position(error.start)}: invalid encoding") from None
        expression = self._parse_input()
        if self.errors:
            raise BadExpression("\n".join(self.errors))
        if expression is None:
            raise BadExpression(f"{self._position(self.furthest)}: no match found, expected: {self._format_expected()}")
        return expression

    # ---- errors ----

    def _position(self, at: int) -> str:
        """Return line, column and byte offset. The end of a line counts as column 0 of the next line."""
        line = self.text.count("\n", 0, at + 1) + 1
        column = at - self.text.rfind("\n", 0, at + 1)
        offset = len(self.text[:at].encode("utf-8", "surrogateescape"))
        return f"{line}:{column} ({offset})"

    def _format_expected(self) -> str:
        words = sorted(self.expected - {"!."})
        if "!." in self.expected:
            words.append("EOF")
        return " or ".join([*([", ".join(words[:-1])] if words[1:] else []), *words[-1:]])

    def _note_expected(self, at: int, expected: str) -> None:
        """Note a failure, or a match in a negative look-ahead."""
        if at >= self.furthest:
            if at > self.furthest:
                self.furthest = at
                self.expected.clear()
            self.expected.add("!" + expected if self.inverted else expected)

    def _add_error(self, rule: str, text: str, at: int) -> None:
        """Add an error of the grammar itself. Parsing continues, and may add more errors."""
        self.errors[f'{self._position(at)}: rule "{rule}": {text}'] = None

    # ---- characters and words ----

    def _match_literal(self, word: str) -> bool:
        at = self.at
        matched = self.text.startswith(word, at)
        if matched:
            self.at = at + len(word)
        if matched is self.inverted and at >= self.furthest:
            self._note_expected(at, '"\\""' if word == '"' else f'"{word}"')
        return matched

    def _match_one(self, kind: _Class) -> bool:
        """Match one character of a class."""
        at = self.at
        matched = kind.match(self.text, at) is not None
        if matched:
            self.at = at + 1
        if matched is self.inverted:
            self._note_expected(at, kind.name)
        return matched

    def _match_many(self, kind: _Class) -> bool:
        """Match one or more. The character after them is noted as expected, too."""
        match = kind.match(self.text, self.at)
        if match is not None:
            self.at = match.end()
        if not self.inverted:
            if self.at >= self.furthest:
                self._note_expected(self.at, kind.name)
        elif match is not None:
            self._note_expected(self.at - 1, kind.name)
        return match is not None

    def _skip_space(self) -> bool:
        return self._match_many(_SPACE)

    def _at_end(self) -> bool:
        return self._not_followed_by(lambda: self._match_one(_ANY))

    def _not_followed_by(self, rule: Callable[[], object]) -> bool:
        """Negative look-ahead: true where C{rule} does not match."""
        at = self.at
        self.inverted = not self.inverted
        result = rule()
        self.inverted = not self.inverted
        self.at = at
        return not result

    def _words(self, words: tuple[str, ...]) -> bool:
        """Match words with space before each."""
        at = self.at
        for word in words:
            if not (self._skip_space() and self._match_literal(word)):
                self.at = at
                return False
        return True

    def _match_words(self, words: tuple[str, ...]) -> bool:
        """Match words with space before each and after the last."""
        at = self.at
        if self._words(words) and self._skip_space():
            return True
        self.at = at
        return False

    # ---- expressions ----

    def _parse_input(self) -> Expression | None:
        self._skip_space()
        if self._match_literal("("):
            self._skip_space()
            expression = self._parse_or()
            if expression is not None and self._match_closing() and self._match_end():
                return expression
        self.at = 0
        self._skip_space()
        expression = self._parse_or()
        return expression if expression is not None and self._match_end() else None

    def _match_closing(self) -> bool:
        self._skip_space()
        return self._match_literal(")")

    def _match_end(self) -> bool:
        self._skip_space()
        return self._at_end()

    def _parse_or(self) -> Expression | None:
        at = self.at
        if at not in self.cache:
            if len(self.cache) > GROUPS_MAX:
                raise BadExpression(f"Number of parentheses exceeds the limit ({GROUPS_MAX})")
            self.depth += 1
            if self.depth > DEPTH_MAX:
                raise BadExpression(f"{self._position(at)}: expression nests deeper than {DEPTH_MAX} parentheses")
            parsed = self._chain(lambda: self._chain(self._parse_not, "and", And), "or", Or)
            self.depth -= 1
            self.cache[at] = parsed, self.at
        expression, self.at = self.cache[at]
        return expression

    def _chain(
        self, rule: Callable[[], Expression | None], word: str, kind: Callable[[tuple[Expression, ...]], Expression]
    ) -> Expression | None:
        """Match one or more operands with a word between them. A word that no operand follows is not consumed."""
        expression = rule()
        if expression is None:
            return None
        operands = [expression]
        while True:
            at = self.at
            next_operand = rule() if self._match_words((word,)) else None
            if next_operand is None:
                self.at = at
                return kind(tuple(operands)) if operands[1:] else expression
            operands.append(next_operand)

    def _parse_not(self) -> Expression | None:
        """Parse an operand with any number of C{not} before it. Without an operand, C{not} may be a field's name."""
        operand_starts = [self.at]
        while True:
            if not (self._match_literal("not") and self._skip_space()):
                break
            operand_starts.append(self.at)
            if len(operand_starts) > NEGATIONS_MAX + 1:
                raise BadExpression(f"Number of negations in a row exceeds the limit ({NEGATIONS_MAX})")
        while operand_starts:
            self.at = operand_starts.pop()
            expression = self._parse_group()
            if expression is not None:
                return Not(expression) if len(operand_starts) % 2 else expression
        return None

    def _parse_group(self) -> Expression | None:
        at = self.at
        if self._match_literal("("):
            self._skip_space()
            expression = self._parse_or()
            if expression is not None and self._match_closing():
                return expression
        self.at = at
        match = self._parse_match()
        if match is not None:
            return match
        if self._match_literal("("):
            self._skip_space()
            if self._parse_or() is not None:
                self._skip_space()
                if self._not_followed_by(lambda: self._match_literal(")")):
                    self._add_error("grouping", "Unmatched parentheses", self.at)
        self.at = at
        return None

    # ---- matches ----

    def _parse_match(self) -> Match | None:
        at = self.at
        for rule in (self._selector_value, self._selector_alone, self._value_selector):
            result = rule()
            if result is not None:
                self.matches.add(at)
                if len(self.matches) > MATCHES_MAX:
                    raise BadExpression(f"Number of match expressions exceeds the limit ({MATCHES_MAX})")
                return result
            self.at = at
        return None

    def _selector_value(self) -> Match | None:
        selector = self._parse_selector()
        operator = None if selector is None else self._parse_equality() or self._operator(_WORDED, self._match_words)
        value = None if operator is None else self._parse_value()
        return None if selector is None or operator is None or value is None else Match(selector, operator, value)

    def _selector_alone(self) -> Match | None:
        selector = self._parse_selector()
        operator = None if selector is None else self._operator(_EMPTINESS, self._words)
        return None if selector is None or operator is None else Match(selector, operator, None)

    def _value_selector(self) -> Match | None:
        at = self.at
        value = self._parse_value()
        operator = None if value is None else self._operator(_MEMBERSHIP, self._match_words)
        selector = None if operator is None else self._parse_selector()
        if operator is not None and selector is not None:
            return Match(selector, operator, value)
        self.at = at
        if (
            self._parse_value() is not None
            and self._operator(_MEMBERSHIP, self._match_words)
            and self._not_followed_by(self._parse_selector)
        ):
            self._add_error("match", "Invalid selector", self.at)
        return None

    def _parse_equality(self) -> Operator | None:
        at = self.at
        for operator, sign in ((Operator.EQUAL, "=="), (Operator.NOT_EQUAL, "!=")):
            self._skip_space()
            if self._match_literal(sign):
                self._skip_space()
                return operator
            self.at = at
        return None

    def _operator(
        self, among: tuple[tuple[Operator, tuple[str, ...]], ...], match_words: Callable[[tuple[str, ...]], bool]
    ) -> Operator | None:
        return next((operator for operator, words in among if match_words(words)), None)

    # ---- selectors and values ----

    def _parse_selector(self) -> tuple[str, ...] | None:
        """The rules of a match try the same selector up to four times, so the last result is kept."""
        if self.selector[0] != (self.at, self.inverted):
            self.selector = (self.at, self.inverted), self._parse_path(), self.at
        _, path, self.at = self.selector
        return path

    def _parse_path(self) -> tuple[str, ...] | None:
        name = self._parse_identifier()
        if name is None:
            return None
        path = [name]
        while (part := self._parse_dot_name() or self._parse_index()) is not None:
            path.append(part)
            if len(path) > SELECTOR_PARTS_MAX:
                raise BadExpression(f"Number of parts of a selector exceeds the limit ({SELECTOR_PARTS_MAX})")
        return tuple(path)

    def _parse_identifier(self) -> str | None:
        at = self.at
        if not self._match_one(_LETTER):
            return None
        self._match_many(_WORD)
        return self.text[at : self.at]

    def _parse_dot_name(self) -> str | None:
        at = self.at
        if self._match_literal("."):
            name = self._parse_identifier()
            if name is not None:
                return name
        self.at = at
        return None

    def _parse_index(self) -> str | None:
        at = self.at
        if self._match_literal("["):
            self._skip_space()
            text = self._parse_string()
            if text is not None:
                self._skip_space()
                if self._match_literal("]"):
                    return text
        self.at = at
        if self._match_literal("["):
            self._skip_space()
            if self._not_followed_by(self._match_quoted):
                self._add_error("index", "Invalid index", self.at)
            elif self._match_quoted():
                self._skip_space()
                if self._not_followed_by(lambda: self._match_literal("]")):
                    self._add_error("index", "Unclosed index expression", self.at)
        self.at = at
        return None

    def _parse_value(self) -> str | None:
        selector = self._parse_selector()
        if selector is not None:
            return ".".join(selector)
        number = self._parse_number()
        return self._parse_string() if number is None else number

    def _parse_number(self) -> str | None:
        at = self.at
        if self._match_digits():
            literal = self.text[at : self.at]
            if self._after_number():
                return literal
        self.at = at
        if self._match_digits() and self._not_followed_by(self._after_number):
            self._add_error("number", "Invalid number literal", self.at)
        self.at = at
        return None

    def _match_digits(self) -> bool:
        self._match_literal("-")
        if not self._match_literal("0"):
            if not self._match_one(_FIRST_DIGIT):
                return False
            self._match_many(_DIGIT)
        at = self.at
        if not (self._match_literal(".") and self._match_many(_DIGIT)):
            self.at = at
        return True

    def _after_number(self) -> bool:
        """Look ahead for space, the end or a parenthesis."""
        at = self.at
        matched = self._skip_space() or self._at_end() or self._match_literal(")")
        self.at = at
        return matched

    def _parse_string(self) -> str | None:
        at = self.at
        if not self._match_quoted():
            return None
        string = unquote(self.text[at : self.at])
        if string is None:
            self._add_error("string", "invalid syntax", at)
            return ""
        return string

    def _match_quoted(self) -> bool:
        """Match a string in back quotes or double quotes."""
        at = self.at
        for closing in "`", '"':
            if self._open(closing) and self._match_literal(closing):
                return True
            self.at = at
        if (self._open("`") or self._open('"')) and self._at_end():
            self._add_error("string", "Unterminated string literal", self.at)
        self.at = at
        return False

    def _open(self, sign: str) -> bool:
        """Consume the opening quote C{sign} and the text before the closing one. Return False if no quote is here."""
        if not self._match_literal(sign):
            return False
        end = self.text.find(sign, self.at)
        self.at = max(self.at, (len(self.text) if end < 0 else end) - 1)  # errors name only the furthest position
        while self._not_followed_by(lambda: self._match_literal(sign)) and self._match_one(_ANY):
            pass
        return True

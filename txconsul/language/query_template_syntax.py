"""
Parse templates of prepared queries: text with C{${...}} in it.

The language is HashiCorp's HIL: names, function calls, numbers, quoted strings (which may contain C{${...}} again),
arithmetic, comparisons, C{&&}, C{||}, C{!} and C{a ? b : c}. C{$$} is a dollar sign, so C{$${} starts no expression.

Departure: new expressions may nest C{DEPTH_MAX} times. HIL has no limit.

Source: the documentation of HIL's syntax; Consul's documentation of prepared query templates.
"""

from __future__ import annotations

import re
from typing import NamedTuple
from unicodedata import category

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.language.go.strconv import NumError, atoi
from txconsul.language.recursion import Recursive, run_recursive

#: Maximum nesting of expressions. A tree can be far higher, since each operator also adds a level to its left operand.
DEPTH_MAX = 40


class BadQueryTemplate(InvalidRequest):
    """The template has a syntax error. The message gives its position."""


class TextPosition(NamedTuple):
    """A position, from 1. Columns count characters."""

    line: int
    column: int

    def __str__(self) -> str:
        return f"{self.line}:{self.column}"


class Literal(NamedTuple):
    """A value: C{str}, C{int}, C{float} or C{bool}."""

    value: str | int | float | bool
    position: TextPosition


class Variable(NamedTuple):
    """A variable."""

    name: str
    position: TextPosition


class Subscript(NamedTuple):
    """C{name[key]}. No variable supports it, so a later check always refuses it."""

    target: Variable
    key: Node
    position: TextPosition


class FunctionCall(NamedTuple):
    """A function call."""

    name: str
    arguments: tuple[Node, ...]
    position: TextPosition


class BinaryOperation(NamedTuple):
    """An operation with two operands. C{-x} is C{0 - x}, and C{!x} is C{false == x}."""

    operator: str
    left: Node
    right: Node
    position: TextPosition


class Choice(NamedTuple):
    """C{condition ? yes : no}."""

    condition: Node
    yes: Node
    no: Node
    position: TextPosition


class JoinedParts(NamedTuple):
    """Parts that are joined."""

    parts: tuple[Node, ...]
    position: TextPosition


Node = Literal | Variable | Subscript | FunctionCall | BinaryOperation | Choice | JoinedParts


def parse(text: str, depth_max: int = DEPTH_MAX) -> Node:
    """
    Parse a template.

    @raise BadQueryTemplate: it has a syntax error.
    """
    if "$" not in text:
        return Literal(text, TextPosition(1, 1))
    return _Parser(text, depth_max).parse_template()


# ---- tokens ----


class _Token(NamedTuple):
    """
    @ivar kind: a sign of the language, or C{text}, C{string}, C{integer}, C{float}, C{bool}, C{name}, C{invalid},
        C{open quote}, C{close quote} or C{end} (of the whole).
    """

    kind: str
    content: str
    position: TextPosition

    def __str__(self) -> str:
        if self.kind == "end":
            return "end of string"
        if self.kind == "invalid":
            return f"invalid sequence {quote(self.content)}"
        if self.kind in ("integer", "float"):
            return f"{self.kind} {self.content}"
        if self.kind in ("text", "string"):
            return f"{'literal' if self.kind == 'text' else 'string'} {quote(self.content)}"
        if self.kind in ("open quote", "close quote"):
            return "opening quote" if self.kind == "open quote" else "closing quote"
        return self.content if self.content in _PLAIN_SIGNS else quote(self.content)


#: Signs that errors show without quotes.
_PLAIN_SIGNS = frozenset({"&&", "||", "!=", ">=", "<="})
_SIGN = re.compile(r"!=|<=|>=|==|&&|\|\||[()\[\],.+\-*/%?:}!<>]")
_NUMBER = re.compile(r"[0-9]+(?:\.[0-9]+|\.\Z)?")
_BLANK = re.compile(r"[ \t\r\n]*")
#: Text up to the next expression. In quotes, a backslash escapes a quote or another backslash.
_TEXT = re.compile(r"(?:\$\$|\$(?!\{)|[^$])*", re.DOTALL)
_STRING = re.compile(r"""(?:\$\$|\$(?!\{)|\\["\\]|[^$"])*""", re.DOTALL)


def _is_name_letter(letter: str, first: bool) -> bool:
    kind = category(letter)[0]
    return letter == "_" or kind == "L" or (not first and (letter in "-." or kind in "NM"))


class _Scanner:
    """
    Returns the tokens of a text, one by one. Whether characters are plain text depends on the nesting of C{${...}}.
    """

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._line = 1
        self._line_start = 0
        self._nesting = 0
        self._in_text = True
        self._ended = False

    def next(self) -> _Token:
        """Return the next token; after the last one, always the end."""
        if self._ended or (self._at == len(self._text) and not (self._in_text and self._nesting)):
            return self._take_token("end", 0)
        return self._scan_text() if self._in_text else self._scan_expression()

    def _take_token(self, kind: str, length: int) -> _Token:
        position = TextPosition(self._line, self._at - self._line_start + 1)
        content = self._text[self._at : self._at + length]
        self._at += length
        breaks = content.count("\n")
        if breaks:
            self._line += breaks
            self._line_start = self._at - len(content) + content.rindex("\n") + 1
        if kind == "invalid":
            self._ended = True  # the rest of the text would give only more errors
        return _Token(kind, content, position)

    def _scan_text(self) -> _Token:
        """Read plain text, or the sign that ends it."""
        text, at, quoted = self._text, self._at, self._nesting > 0
        match = (_STRING if quoted else _TEXT).match(text, at)
        end = at if match is None else match.end()
        if quoted and end == len(text):
            return self._take_token("invalid", end - at)
        if end > at:
            return self._take_token("string" if quoted else "text", end - at)
        self._in_text = False
        if text[at] == '"':
            return self._take_token("close quote", 1)
        self._nesting += 1
        return self._take_token("${", 2)

    def _scan_expression(self) -> _Token:
        """Read a token in C{${...}}."""
        match = _BLANK.match(self._text, self._at)
        if match is not None:
            self._take_token("", match.end() - self._at)
        if self._at == len(self._text):
            return self._take_token("end", 0)
        letter = self._text[self._at]
        if letter == '"':
            self._in_text = True
            return self._take_token("open quote", 1)
        if letter == "}":
            self._in_text = True
            self._nesting = max(self._nesting - 1, 0)
            return self._take_token("}", 1)
        if match := _SIGN.match(self._text, self._at):
            return self._take_token(match[0], len(match[0]))
        if match := _NUMBER.match(self._text, self._at):
            return self._take_token("float" if "." in match[0] else "integer", len(match[0]))
        if _is_name_letter(letter, True):
            return self._scan_name()
        return self._take_token("invalid", 1)

    def _scan_name(self) -> _Token:
        text, end = self._text, self._at
        while end < len(text):
            # a star may replace a part of a name: C{a.*.b}
            star = text[end] == "*" and text[end - 1] == "." and text[end + 1 : end + 2] in (".", "")
            if not star and not _is_name_letter(text[end], False):
                break
            end += 1
        return self._take_token("bool" if text[self._at : end] in ("true", "false") else "name", end - self._at)


# ---- structure ----

#: Binary operators, by increasing precedence.
_LEVELS = (
    frozenset({"||"}),
    frozenset({"&&"}),
    frozenset({"==", "!="}),
    frozenset({">", ">=", "<", "<="}),
    frozenset({"+", "-"}),
    frozenset({"*", "/", "%"}),
)
_LEVEL_OF = {operator: level for level, operators in enumerate(_LEVELS) for operator in operators}
_ESCAPES = {"\\": "\\", "n": "\n", '"': '"'}
_DOLLARS_OR_BACKSLASH = re.compile(r"\$\$|\\(.?)", re.DOTALL)


class _Parser:
    def __init__(self, text: str, depth_max: int) -> None:
        self._depth_max = depth_max
        self._scanner = _Scanner(text)
        self._ahead = self._scanner.next()
        self._depth = 0

    def parse_template(self) -> Node:
        return run_recursive(self._sequence("text", "end", self._ahead.position))

    def _next_token(self) -> _Token:
        taken, self._ahead = self._ahead, self._scanner.next()
        return taken

    def _error_at(self, position: TextPosition, what: str) -> BadQueryTemplate:
        return BadQueryTemplate(f"parse error at {position}: {what}")

    def _increase_depth(self, position: TextPosition) -> None:
        self._depth += 1
        if self._depth > self._depth_max:
            raise self._error_at(position, "expression nests too deeply")

    def _unexpected_token(self, what: str, token: _Token) -> BadQueryTemplate:
        return self._error_at(token.position, f"expected {what} but found {token}")

    def _require(self, kind: str) -> None:
        token = self._next_token()
        if token.kind != kind:
            raise self._unexpected_token(quote(kind), token)

    def _sequence(self, literal: str, end: str, position: TextPosition) -> Recursive[Node]:
        """Parse text with expressions in it."""
        parts: list[Node] = []
        while True:
            token = self._next_token()
            if token.kind == end:
                break
            if token.kind == literal:
                parts.append(Literal(self._unescape(token), token.position))
            elif token.kind == "${":
                parts.append((yield self._parse_expression()))
                self._require("}")
            else:
                raise self._unexpected_token('"${"', token)
        if not parts:
            return Literal("", position)
        first = parts[0]
        if len(parts) == 1 and isinstance(first, Literal) and isinstance(first.value, str):
            return first
        return JoinedParts(tuple(parts), position)

    def _unescape(self, token: _Token) -> str:
        """Replace the escapes in a literal or a quoted string."""
        if token.kind == "text":
            return token.content.replace("$$", "$")

        def unescape(match: re.Match[str]) -> str:
            if match[0] == "$$":
                return "$"
            letter = _ESCAPES.get(match[1])
            if letter is None:
                what = "invalid" if match[1] else "unfinished"
                line, column = token.position
                raise self._error_at(TextPosition(line, column + match.start()), f"{what} backslash escape sequence")
            return letter

        return _DOLLARS_OR_BACKSLASH.sub(unescape, token.content)

    def _parse_expression(self) -> Recursive[Node]:
        position = self._ahead.position
        self._increase_depth(position)
        node = yield from self._parse_binary(0)
        if self._ahead.kind == "?":
            self._next_token()
            if_true = yield self._parse_expression()
            colon = self._next_token()
            if colon.kind != ":":
                raise self._unexpected_token(":", colon)
            node = Choice(node, if_true, (yield self._parse_expression()), position)
        self._depth -= 1
        return node

    def _parse_binary(self, lowest: int) -> Recursive[Node]:
        """Parse terms with operators of this level of precedence, or of a higher one."""
        position = self._ahead.position
        node = yield from self._parse_term()
        outer_depth = self._depth
        while (level := _LEVEL_OF.get(self._ahead.kind, -1)) >= lowest:
            while self._ahead.kind in _LEVELS[level]:
                self._increase_depth(self._ahead.position)  # a chain of operators nests to the left
                operator = self._next_token().kind
                node = BinaryOperation(operator, node, (yield self._parse_binary(level + 1)), position)
            self._depth = outer_depth
        return node

    def _parse_term(self) -> Recursive[Node]:
        token = self._ahead
        if token.kind == "(":
            self._next_token()
            node: Node = yield self._parse_expression()
            self._require(")")
            return node
        if token.kind == "open quote":
            self._next_token()
            return (yield from self._sequence("string", "close quote", token.position))
        if token.kind in ("integer", "float", "bool"):
            return Literal(self._literal_value(self._next_token()), token.position)
        if token.kind in ("-", "!"):
            self._next_token()
            self._increase_depth(token.position)
            operand = yield self._parse_term()
            self._depth -= 1
            left_operand = Literal(0, token.position) if token.kind == "-" else Literal(False, token.position)
            return BinaryOperation("-" if token.kind == "-" else "==", left_operand, operand, token.position)
        if token.kind == "name":
            return (yield from self._parse_name())
        raise self._unexpected_token("expression", token)

    def _literal_value(self, token: _Token) -> int | float | bool:
        if token.kind == "bool":
            return token.content == "true"
        if token.kind == "float":
            return float(token.content)
        try:
            return atoi(token.content)
        except NumError as error:
            raise self._error_at(token.position, f"invalid integer: {error}") from None

    def _parse_name(self) -> Recursive[Node]:
        """Parse a variable, a subscript, or a call."""
        token = self._next_token()
        if self._ahead.kind == "(":
            self._next_token()
            arguments: list[Node] = []
            while self._ahead.kind != ")":
                arguments.append((yield self._parse_expression()))
                if self._ahead.kind != ",":
                    break
                self._next_token()
            self._require(")")
            return FunctionCall(token.content, tuple(arguments), token.position)
        variable = Variable(token.content, token.position)
        if self._ahead.kind != "[":
            return variable
        position = self._next_token().position
        key = yield self._parse_expression()
        self._require("]")
        return Subscript(variable, key, position)

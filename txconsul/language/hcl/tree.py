"""
Parse HCL 1 to a tree of items with keys and values.

L{txconsul.language.hcl.values} makes plain values from it. The tree also has positions, the notation of numbers, and
which keys are labels.

Source: the HCL 1 syntax specification (github.com/hashicorp/hcl).
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from txconsul.language.go.quote import quote
from txconsul.language.hcl.scanner import HCLError, ScanError, Scanner, Token
from txconsul.language.nesting import DEPTH_MAX, TOO_DEEP

#: Ten thousand services are about 1 MiB. A much longer text would block the agent for a long time, and is probably a
#: mistake.
TEXT_CHARACTERS_MAX = 4 * 1024 * 1024


@dataclass(frozen=True)
class Item:
    """
    One C{key label = value}.

    @ivar places: line and column of each key.
    """

    keys: tuple[str, ...]
    value: Node
    places: tuple[tuple[int, int], ...] = ()

    @property
    def line(self) -> int:
        """The line of the first key; 0 if not known."""
        return self.places[0][0] if self.places else 0

    @property
    def column(self) -> int:
        """The column of the first key; 0 if not known."""
        return self.places[0][1] if self.places else 0


@dataclass(frozen=True)
class Body:
    """The items between two braces."""

    items: list[Item]
    line: int = 0
    column: int = 0


@dataclass(frozen=True)
class Elements:
    """A list."""

    elements: list[Node]
    line: int = 0
    column: int = 0


Node = Body | Elements | Token


def read(text: str, characters_max: int = TEXT_CHARACTERS_MAX, *, once: bool = False) -> list[Item]:
    """
    Parse HCL to a tree. Input that starts with a brace is parsed as JSON.

    @param once: refuse an argument that is set twice in one body.
    @raise HCLError: the message starts with C{At LINE:COLUMN:} if the position is known.
    """
    if len(text) > characters_max:
        raise HCLError(f"the text has more than {characters_max} characters")
    if text.lstrip()[:1] == "{":
        return _from_json(text)
    return _Reader(Scanner(text.replace("\r\n", "\n")), once).items(inside=False)


def text_of(token: Token) -> str | None:
    """Return the text of a token where a string is expected; None for booleans and floating point numbers."""
    if token.kind == "STRING":
        return _unquote(token)
    if token.kind == "HEREDOC":
        return _heredoc(token.text)
    return token.text if token.kind in ("NUMBER", "PLAIN") else None


def error_at(place: Item | Node, message: str) -> HCLError:
    """Return an error with the position of an item, a body, a list or a token."""
    return HCLError(message, place.line, place.column)


class _EndOfInput(Exception):
    """The text ended where an item or its value was expected."""


class _Reader:
    """Parses tokens to items."""

    def __init__(self, scanner: Scanner, once: bool) -> None:
        self._scanner = scanner
        self._once = once
        self._depth = 0

    def items(self, inside: bool) -> list[Item]:
        """Parse items up to the end, or up to the closing brace, which is not consumed."""
        items: list[Item] = []
        arguments: set[str] = set()
        while True:
            if inside:
                kind = self._scanner.scan().kind
                self._scanner.unscan()
                if kind == "RBRACE":
                    return items
            try:
                items.append(self._parse_item(arguments))
            except _EndOfInput:
                return items
            if self._scanner.scan().kind != "COMMA":
                self._scanner.unscan()

    def _parse_item(self, arguments: set[str]) -> Item:
        keys = self._parse_keys()
        token = self._scanner.token
        if token.kind == "ASSIGN":
            value = self._parse_value(self._scanner.scan())
            name = keys[0]
            if self._once and name.text in arguments:
                raise HCLError(
                    f"The argument {quote(name.text)} at {name.line}:{name.column} was already set."
                    " Each argument can only be defined once"
                )
            arguments.add(name.text)
        elif token.kind == "LBRACE":
            value = self._parse_body(token)
        else:
            names = " ".join(key.text for key in keys)
            raise error_at(token, f"key '{names}' expected start of object ('{{') or assignment ('=')")
        return Item(tuple(map(_key_text, keys)), value, tuple([(key.line, key.column) for key in keys]))

    def _parse_keys(self) -> list[Token]:
        keys: list[Token] = []
        while True:
            token = self._scanner.scan()
            if token.kind in ("IDENT", "STRING"):
                keys.append(token)
            elif token.kind == "ASSIGN":
                if len(keys) > 1:
                    raise error_at(token, "nested object expected: LBRACE got: ASSIGN")
                if not keys:
                    raise error_at(token, "no object keys found!")
                return keys
            elif token.kind == "LBRACE":
                if not keys:
                    raise error_at(token, "expected: IDENT | STRING got: LBRACE")
                return keys
            elif token.kind == "EOF" and not keys:
                raise _EndOfInput
            elif keys and token.kind in ("EOF", "RBRACE"):
                return keys
            else:
                raise error_at(token, f"expected: IDENT | STRING | ASSIGN | LBRACE got: {token.kind}")

    def _parse_value(self, token: Token) -> Node:
        if token.kind in ("NUMBER", "FLOAT", "BOOL", "STRING", "HEREDOC"):
            return token
        if token.kind == "LBRACE":
            return self._parse_body(token)
        if token.kind == "LBRACK":
            return self._parse_list(token)
        if token.kind == "EOF":
            raise _EndOfInput
        raise error_at(token, f"Unknown token: {token.line}:{token.column} {token.kind} {token.text}")

    def _parse_body(self, opening: Token) -> Body:
        self._increase_depth(opening)
        items = self.items(inside=True)
        token = self._scanner.scan()
        if token.kind != "RBRACE":
            raise error_at(token, f"object expected closing RBRACE got: {token.kind}")
        self._depth -= 1
        return Body(items, opening.line, opening.column)

    def _parse_list(self, opening: Token) -> Elements:
        self._increase_depth(opening)
        elements: list[Node] = []
        comma_needed = False
        while True:
            token = self._scanner.scan()
            if comma_needed and token.kind not in ("COMMA", "RBRACK"):
                raise error_at(token, f"error parsing list, expected comma or list end, got: {token.kind}")
            if token.kind == "RBRACK":
                self._depth -= 1
                return Elements(elements, opening.line, opening.column)
            if token.kind == "COMMA":
                comma_needed = False
                continue
            if token.kind == "LBRACE":
                elements.append(self._parse_in_list(token, self._parse_body, "object within list"))
            elif token.kind == "LBRACK":
                elements.append(self._parse_in_list(token, self._parse_list, "list within list"))
            elif token.kind in ("NUMBER", "FLOAT", "BOOL", "STRING", "HEREDOC"):
                elements.append(token)
            else:
                raise error_at(token, f"unexpected token while parsing list: {token.kind}")
            # In a list of lists, the comma between two lists is optional.
            comma_needed = token.kind != "LBRACK"

    def _parse_in_list(self, token: Token, read: Callable[[Token], Node], what: str) -> Node:
        try:
            return read(token)
        except ScanError:
            raise
        except HCLError as error:
            raise error_at(token, f"error while trying to parse {what}: {error}") from None

    def _increase_depth(self, opening: Token) -> None:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise error_at(opening, TOO_DEEP)


# ---- tokens to strings ----


def _key_text(token: Token) -> str:
    return _unquote(token) if token.kind == "STRING" else token.text


#: Escaped bytes beyond ASCII in a row, or in a group any other escape.
_ESCAPED = re.compile(
    r"(?:\\x[89a-fA-F][0-9a-fA-F]|\\[23][0-7]{2})+"
    r'|\\([abfnrtv\\"]|[0-7]{3}|x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})'
)
_SIMPLE = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "\\": "\\", '"': '"'}


def _unquote(token: Token) -> str:
    """Return the content of a string. C{${...}} stays as written."""
    body = token.text[1:-1]
    if "\\" not in body:
        return body
    parts, at = [], 0
    while at < len(body):
        opening = body.find("${", at)
        plain = body[at:] if opening < 0 else body[at:opening]
        parts.append(unescaped(plain, token))
        if opening < 0:
            break
        at, open_braces = opening + 2, 1
        while at < len(body) and open_braces:
            open_braces += {"{": 1, "}": -1}.get(body[at], 0)
            at += 1
        parts.append(body[opening:at])
    return "".join(parts)


def unescaped(text: str, token: Token) -> str:
    """Replace Go's escapes in a part of a token."""
    return _ESCAPED.sub(lambda match: _unescape(match[1], token) if match[1] else _decode_bytes(match[0]), text)


def _decode_bytes(escapes: str) -> str:
    """Return the text of escaped bytes: as UTF-8, like Go, or else as Latin-1."""
    latin = escapes.encode().decode("unicode_escape")
    try:
        return latin.encode("latin-1").decode()
    except UnicodeDecodeError:
        return latin


def _unescape(escape: str, token: Token) -> str:
    if escape in _SIMPLE:
        return _SIMPLE[escape]
    code = int(escape[1:], 16) if escape[0] in "xuU" else int(escape, 8)
    if code > 0x10FFFF or 0xD800 <= code < 0xE000 or (escape[0] in "01234567" and code > 0xFF):
        raise error_at(token, f"unquote {token.text} err: invalid syntax")
    return chr(code)


def _heredoc(text: str) -> str:
    """
    Return the lines between the anchors. C{<<-} removes the closing anchor's indentation from every line that has it.
    """
    head, _, rest = text.partition("\n")
    lines = rest.rstrip(" \t\r\n").split("\n")
    anchor = head[2:].lstrip("-").rstrip(" \t")
    indent = lines[-1][: lines[-1].rindex(anchor)]
    lines[-1] = indent
    if head[2] != "-":
        return "\n".join(lines)
    if all(line.startswith(indent) for line in lines):
        return "\n".join([*(line[len(indent) :] for line in lines[:-1]), ""])
    return "\n".join(lines).rstrip(" \t")


# ---- JSON ----


def _from_json(text: str) -> list[Item]:
    """Parse JSON as HCL: each object in an object is a block, and the keys between them are its labels."""

    def body(pairs: list[tuple[str, object]]) -> Body:
        return Body([Item((key,), _json_node(value)) for key, value in pairs])

    integer, real = partial(_json_token, "NUMBER"), partial(_json_token, "FLOAT")
    decoder = json.JSONDecoder(object_pairs_hook=body, parse_int=integer, parse_float=real, parse_constant=real)
    try:
        # Text after the object is ignored.
        root, _ = decoder.raw_decode(text.lstrip())
        return json_blocks(root)
    except json.JSONDecodeError as error:
        raise HCLError(error.msg, error.lineno, error.colno) from None
    except (RecursionError, ValueError) as error:
        raise HCLError(f"invalid JSON: {error}") from None


def json_blocks(root: Body) -> list[Item]:
    """Return the items of a JSON object, with its nested objects as blocks."""
    return _to_blocks(root.items, 1)


def _json_token(kind: str, text: str) -> Token:
    return Token(kind, text, 0, 0)


def _json_node(value: object) -> Node:
    if isinstance(value, list):
        return Elements([_json_node(element) for element in value])
    if isinstance(value, bool):
        return _json_token("BOOL", str(value).lower())
    return value if isinstance(value, Body | Token) else _json_token("PLAIN", str(value or ""))


def _to_blocks(items: list[Item], depth: int) -> list[Item]:
    return [
        Item(inner.keys, _to_nested_blocks(inner.value, depth + len(inner.keys)))
        for item in items
        for inner in _flatten_labels(item)
    ]


def _flatten_labels(item: Item) -> Iterator[Item]:
    value = item.value
    if isinstance(value, Body) and value.items and all(isinstance(inner.value, Body) for inner in value.items):
        for inner in value.items:
            yield from _flatten_labels(Item(item.keys + inner.keys, inner.value))
    elif (
        isinstance(value, Elements) and value.elements and all(isinstance(element, Body) for element in value.elements)
    ):
        for element in value.elements:
            yield from _flatten_labels(Item(item.keys, element))
    else:
        yield item


def _to_nested_blocks(value: Node, depth: int) -> Node:
    if depth > DEPTH_MAX and isinstance(value, Body | Elements):
        raise HCLError(TOO_DEEP)
    if isinstance(value, Body):
        return Body(_to_blocks(value.items, depth))
    if isinstance(value, Elements):
        return Elements([_to_nested_blocks(element, depth + 1) for element in value.elements])
    return value

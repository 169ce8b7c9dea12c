"""
Parse the faulty JSON that HCL 1 accepts.

An object ends at the first token that cannot continue it, so a trailing comma and missing closing braces do no harm.
After a missing comma, the rest of the text has no effect. Strings have Go's escapes.

Source: the behaviour of github.com/hashicorp/hcl, json/parser and json/scanner.
"""

from __future__ import annotations

import re

from txconsul.language.hcl.scanner import HCLError, ScanError, Token
from txconsul.language.hcl.tree import TEXT_CHARACTERS_MAX, Body, Elements, Item, Node, json_blocks, unescaped
from txconsul.language.nesting import DEPTH_MAX, TOO_DEEP

_TOKEN = re.compile(
    r"""
    [ \t\r\n]*+
    (?:
      "(?P<PLAIN>(?:[^"\\\n]++|\\(?:[abfnrtv\\"]|[0-7]{3}|x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}))*+)"
    | (?P<FLOAT>(?:-?[0-9]++\.[0-9]*+|\.[0-9]++)(?:[eE][-+]?[0-9]*+)?|-?[0-9]++[eE][-+]?[0-9]*+)
    | (?P<NUMBER>-?(?:0|[1-9][0-9]*+))(?![0-9])
    | (?:(?P<BOOL>true|false)|(?P<NULL>null))(?![\w-])
    | (?P<SIGN>[][{},:.])
    | (?P<EOF>\Z)
    )
    """,
    re.VERBOSE,
)


def read_loose_json(text: str) -> tuple[list[Item], str]:
    """
    Parse a text that starts with a brace.

    @return: the items, and the end of the text that has no effect.
    @raise HCLError: Consul cannot read it either.
    """
    if len(text) > TEXT_CHARACTERS_MAX:
        raise HCLError(f"the text has more than {TEXT_CHARACTERS_MAX} characters")
    reader = _Reader(text)
    if reader.scan().kind != "{":
        raise HCLError("expected a JSON object")
    return json_blocks(reader.body(1)), text[reader.read_up_to :]


class _Reader:
    """
    Reads the JSON of a stored policy, with the faults that Consul accepts.

    @ivar read_up_to: the end of the last value that has an effect.
    """

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._kind = ""
        self.read_up_to = 0

    def scan(self) -> Token:
        """Return the next token. The kind of a sign is the sign itself."""
        match = _TOKEN.match(self._text, self._at)
        if match is None:
            raise ScanError(f"invalid JSON after {self._at} characters")
        self._at, group = match.end(), match.lastgroup or ""
        self._kind = match[group] if group == "SIGN" else group
        token = Token(self._kind, match[group], 0, 0)
        return token._replace(text=unescaped(token.text, token)) if group == "PLAIN" else token

    def body(self, depth: int) -> Body:
        """Parse an object after its opening brace."""
        if depth > DEPTH_MAX:
            raise ScanError(TOO_DEEP)
        items: list[Item] = []
        try:
            while (item := self._item(depth)) is not None:
                items.append(item)
                if self.scan().kind != ",":
                    break
        except ScanError:
            raise
        except HCLError:
            if self._kind != "}":
                raise
        return Body(items)

    def _item(self, depth: int) -> Item | None:
        """Parse keys and their value; None if the text ends first."""
        keys = []
        while (token := self.scan()).kind == "PLAIN":
            keys.append(token.text)
        if token.kind == ":" and keys:
            token = self.scan()
        elif token.kind != "EOF":
            raise HCLError("expected a key and a colon")
        return None if token.kind == "EOF" else Item(tuple(keys), self._value(token, depth))

    def _value(self, token: Token, depth: int) -> Node:
        if token.kind == "{":
            return self.body(depth + 1)
        if token.kind == "[":
            return self._list(depth + 1)
        if token.kind not in ("PLAIN", "NUMBER", "FLOAT", "BOOL", "NULL"):
            raise HCLError("expected a value")
        self.read_up_to = self._at
        return Token("PLAIN", "", 0, 0) if token.kind == "NULL" else token

    def _list(self, depth: int) -> Elements:
        elements = []
        while (token := self.scan()).kind != "]":
            if token.kind == "NULL":
                raise HCLError("null in a list")
            if token.kind not in (",", "[", "BOOL"):
                elements.append(self._value(token, depth))
        return Elements(elements)

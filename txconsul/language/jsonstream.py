"""
Parse the elements of a JSON array that arrives in pieces. A list of a million entries needs no more memory than one
entry.

Source: RFC 8259.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any

from txconsul.language.jsontext import BadJSONText, explain, parse_json, refuse_constant
from txconsul.language.nesting import TOO_DEEP

_SPACE = re.compile(r"[ \t\r\n]*")
_DECODER = json.JSONDecoder(parse_constant=refuse_constant)
#: An error within this many characters of the end may be caused by an incomplete piece.
_NEAR_END = 16
_KINDS = {"{": "object", '"': "string", "t": "bool", "f": "bool"}


def elements(pieces: Iterable[str]) -> Iterator[Any]:
    """
    Yield the elements of an array; none if the text is C{null}.

    @raise BadJSONText: the text is not an array. The elements before the error have been yielded.
    """
    text = _Text(pieces)
    first = text.peek()
    if first != "[":
        if first == "n" and text.rest().rstrip() == "null":
            return
        kind = "number" if first in "-0123456789" and first else _KINDS.get(first)
        if kind is None:
            parse_json(text.rest())
        raise BadJSONText(f"json: cannot unmarshal {kind} into a list")
    text.at += 1
    if text.peek() != "]":
        yield text.element()
        while text.peek() == ",":
            text.at += 1
            text.peek()
            yield text.element()
    if text.peek() != "]":
        raise text.syntax_error("after array element")
    text.at += 1
    if text.peek():
        raise text.syntax_error("after top-level value")


class _Text:
    """
    The received text that is not parsed yet.

    @ivar at: the current position.
    """

    def __init__(self, pieces: Iterable[str]) -> None:
        self._pieces = iter(pieces)
        self._text = ""
        self._line, self._column = 1, 1  # of the first character
        self.at = 0

    def rest(self) -> str:
        """Return the next characters, as many as an error message needs."""
        while len(self._text) - self.at < _NEAR_END and self._read_more(_NEAR_END):
            pass
        return self._text[self.at :]

    def peek(self) -> str:
        """Return the next character that is not a space; empty at the end."""
        while True:
            match = _SPACE.match(self._text, self.at)
            self.at = match.end() if match else self.at
            if self.at < len(self._text):
                return self._text[self.at]
            if not self._read_more(1):
                return ""

    def element(self) -> object:
        """Parse the value that starts here."""
        while True:
            try:
                value, end = _DECODER.raw_decode(self._text, self.at)
            except json.JSONDecodeError as error:
                unfinished = error.msg.startswith("Unterminated") or error.pos > len(self._text) - _NEAR_END
                if unfinished and self._read_more(len(self._text) - self.at):
                    continue
                raise BadJSONText(explain(self._text, error, self._line, self._column)) from None
            except RecursionError:
                raise BadJSONText(TOO_DEEP) from None
            except ValueError as error:
                raise BadJSONText(str(error)) from None
            if isinstance(value, int | float) and end > len(self._text) - _NEAR_END and self._read_more(1):
                continue  # the next piece may continue the number
            self.at = end
            return value

    def syntax_error(self, words: str) -> BadJSONText:
        """Return the error for an unexpected character at this position."""
        error = json.JSONDecodeError(words, self._text, self.at)
        return BadJSONText(explain(self._text, error, self._line, self._column))

    def _read_more(self, characters: int) -> bool:
        """Read this many more characters, and drop the parsed ones. Return whether there were any."""
        parts: list[str] = []
        characters_read = 0
        while characters_read < characters and (piece := next(self._pieces, None)) is not None:
            parts.append(piece)
            characters_read += len(piece)
        if not characters_read:
            return False
        parsed_text = self._text[: self.at]
        newlines = parsed_text.count("\n")
        self._line += newlines
        self._column = len(parsed_text) - parsed_text.rfind("\n") if newlines else self._column + len(parsed_text)
        self._text = "".join((self._text[self.at :], *parts))
        self.at = 0
        return True

"""Find the lines of keys in an HCL or JSON file, for error messages about their values."""

from __future__ import annotations

import re

from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.tree import Body, Elements, Item, Node, read

#: Maximum number of keys that are searched for in one text. In the longest text, each takes up to a second.
KEYS_MAX = 10

_STEP = re.compile(r"([^.\[\]]+)(?:\[(\d+)\])?")


class KeyLines:
    """Finds keys in one text, which is valid HCL or JSON."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._items: list[Item] | None = None
        self._left = KEYS_MAX

    def line(self, key: str) -> int:
        """
        Return the line of a key, from 1; 0 if it is not found, or if there were too many searches.

        @param key: as in errors: C{ports.http} or C{services[0].check.interval}.
        """
        if not self._left:
            return 0
        self._left -= 1
        steps = [(name.lower(), int(index or 0)) for name, index in _STEP.findall(key)]
        try:
            if self._text.lstrip()[:1] == "{":
                return _json_line(self._text, steps)
            if self._items is None:
                self._items = read(self._text)
            return _hcl_line(self._items, steps)
        except HCLError, IndexError, ValueError, RecursionError:
            return 0


def line_prefix(text: str, message: str) -> str:
    """A prefix for an error message, such as C{line 3: }, with the lines of the keys that the message names."""
    keys = re.findall(r"""(?:key "|error decoding '|parse '|\* ')([^'"]+)""", message)
    lines = KeyLines(text)
    numbers = sorted({lines.line(key) for key in keys[:KEYS_MAX]} - {0})
    return f"line {', '.join(map(str, numbers))}: " if numbers else ""


def _hcl_line(items: list[Item], steps: list[tuple[str, int]]) -> int:
    line = 0
    for name, index in steps:
        matching_items = [item for item in items if item.keys and item.keys[0].lower() == name]
        if not matching_items:
            return line if line and not items else 0
        values: list[tuple[int, Node]] = []
        for item in matching_items:
            inner = item.value
            if len(item.keys) > 1:
                inner = Body([Item(item.keys[1:], item.value, item.places[1:])])
            elements = inner.elements if isinstance(inner, Elements) else []
            values += [(item.line, element) for element in elements or [inner]]
        line, value = values[index if index < len(values) else 0]
        line = value.line or line
        items = value.items if isinstance(value, Body) else []
    return line


#: A string, a bracket, a sign, or another value. An unclosed string after the JSON is one token, and so is read once.
_JSON = re.compile(r'"(?:[^"\\]|\\.)*+"?|[\[\]{},:]|[^\s\[\]{},:"]+')


def _json_line(text: str, steps: list[tuple[str, int]]) -> int:
    """Return the line of the last key of the path. Each key is searched for inside the value of the previous one."""
    at, line = text.index("{"), 0
    for name, index in steps:
        position = _find_member(text, at, name)
        if position < 0:
            return 0
        line = text.count("\n", 0, position) + 1
        colon = _JSON.search(text, position + len(_token_at(text, position)))
        assert colon is not None
        value = _JSON.search(text, colon.end())
        assert value is not None
        at = value.start()
        if value[0] == "[":
            at = _find_element(text, at, index)
            line = text.count("\n", 0, at) + 1
    return line


def _token_at(text: str, at: int) -> str:
    match = _JSON.match(text, at)
    return match[0] if match else ""


def _find_member(text: str, opening: int, name: str) -> int:
    """Return the position of a key in the JSON object that starts at C{opening}, or -1."""
    depth = 0
    expects_key = False
    for token in _JSON.finditer(text, opening):
        word = token[0]
        if depth == 1 and expects_key and word[1:-1].lower() == name:
            return token.start()
        depth += (word in "{[") - (word in "}]") if len(word) == 1 else 0
        if not depth:
            break
        expects_key = depth == 1 and word in ("{", ",")
    return -1


def _find_element(text: str, opening: int, index: int) -> int:
    """Return the position of element C{index} in the JSON list that starts at C{opening}, or else C{opening}."""
    depth = 0
    for token in _JSON.finditer(text, opening):
        word = token[0]
        if depth == 1 and index == 0 and word != ",":
            return token.start()
        depth += (word in "{[") - (word in "}]") if len(word) == 1 else 0
        index -= depth == 1 and word == ","
    return opening

"""
Parse JSON files. Errors have Go's messages and the position.

Source: RFC 8259; the messages of Go's encoding/json.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, NoReturn

from txconsul.language.go.quote import quote
from txconsul.language.nesting import TOO_DEEP, is_deep


class BadJSONText(ValueError):
    """The text is not valid JSON, or not an object."""


#: Python's error messages, and Go's message for the same error.
_WORDS = {
    "Expecting value": "looking for beginning of value",
    "Expecting property name enclosed in double quotes": "looking for beginning of object key string",
    "Illegal trailing comma before end of object": "looking for beginning of object key string",
    "Illegal trailing comma before end of array": "looking for beginning of value",
    "Expecting ':' delimiter": "after object key",
    "Extra data": "after top-level value",
    "Invalid control character at": "in string literal",
    "Invalid \\escape": "in string escape code",
    "Invalid \\uXXXX escape": "in \\u hexadecimal character escape",
}
#: The offset from the character in Go's message to the position that Python reports.
_SHIFTED = {"Invalid \\escape": 1}


def parse_json(text: str, warn: Callable[[str], object] | None = None) -> Any:
    """
    Parse JSON, with Go's error messages.

    @param warn: called with a message for each key that an object has twice. As in Consul, the last value counts.
    @raise BadJSONText: the text is not valid JSON. The message has the position.
    """

    hook = None if warn is None else partial(_dict_with_warnings, warn)
    try:
        value = json.loads(text, parse_constant=refuse_constant, object_pairs_hook=hook)
    except json.JSONDecodeError as error:
        raise BadJSONText(explain(text, error)) from None
    except RecursionError:
        raise BadJSONText(TOO_DEEP) from None
    except ValueError as error:
        raise BadJSONText(str(error)) from None
    if is_deep(value):
        raise BadJSONText(TOO_DEEP)
    return value


def parse_object(text: str, warn: Callable[[str], object] | None = None) -> dict[str, Any]:
    """
    Parse a JSON object. C{null} is an empty object.

    @raise BadJSONText: the text does not hold an object.
    """
    value = parse_json(text, warn)
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise BadJSONText(f"json: cannot unmarshal {json_kind(value)} into Go value of type map[string]interface {{}}")
    return value


_KINDS = {bool: "bool", int: "number", float: "number", str: "string", list: "array", dict: "object"}


def json_kind(value: object) -> str:
    """Return the name of a JSON type in Go's errors."""
    return _KINDS.get(type(value), "null")


def _dict_with_warnings(warn: Callable[[str], object], pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Make an object from keys and values, with a warning for repeated keys."""
    members = dict(pairs)
    if len(members) < len(pairs):
        for name, times in Counter(name for name, _ in pairs).items():
            if times > 1:
                warn(f"key {quote(name)} occurs {times} times in one object: its last value counts")
    return members


def refuse_constant(word: str) -> NoReturn:
    """
    Refuse C{NaN} and similar words, which Python accepts.

    @raise ValueError: with Go's message.
    """
    raise ValueError(f"invalid character {_quote_char(word.lstrip('-')[0])} looking for beginning of value")


def explain(text: str, error: json.JSONDecodeError, line: int = 1, column: int = 1) -> str:
    """
    Return the message for a syntax error, with its position.

    @param line: the line of the text's first character, if the text is part of a larger one; C{column} likewise.
    """
    message = error.msg.removesuffix(": ")
    at = error.pos + _SHIFTED.get(message, 0)
    column = error.colno if error.lineno > 1 else error.colno + column - 1
    place = f" (line {error.lineno + line - 1}, column {column})"
    while at < len(text) and text[at] in " \t\r\n" and message != "Invalid control character at":
        at += 1
    if at >= len(text) or message.startswith("Unterminated string"):
        return f"unexpected end of JSON input{place}"
    if message == "Expecting ',' delimiter":
        words = "after array element" if _in_array(text[: error.pos]) else "after object key:value pair"
    else:
        words = _WORDS.get(message, message)
    if message == "Invalid \\escape":
        return f"invalid character {_quote_char(text[at])} {words}{place}; a backslash is written as \\\\"
    hint = "; JSON has no comments" if text[at] == "#" or text.startswith(("//", "/*"), at) else ""
    return f"invalid character {_quote_char(text[at])} {words}{place}{hint}"


def _in_array(text: str) -> bool:
    """Return whether a valid prefix of JSON ends inside an array."""
    open_brackets, in_string, escaped = [], False, False
    for char in text:
        if in_string:
            in_string = escaped or char != '"'
            escaped = char == "\\" and not escaped
        elif char == '"':
            in_string = True
        elif char in "[{":
            open_brackets.append(char)
        elif char in "]}" and open_brackets:
            open_brackets.pop()
    return bool(open_brackets) and open_brackets[-1] == "["


def _quote_char(char: str) -> str:
    """Format a character as Go's C{%q} does."""
    if char == "'":
        return "'\\''"
    return "'" + quote(char)[1:-1].replace('\\"', '"') + "'"

r"""
Parse the settings of cloud auto-join: C{provider=aws tag_key=role tag_value="consul server"}.

Keys and values with spaces, equals signs, quotes or backslashes must be in double quotes. A backslash begins an escape
there, as in Go's strings.

Source: the documentation of go-discover.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from txconsul.errors import RequestRefused
from txconsul.language.go.quote import quote, unquote

_WORD = re.compile(r"[^ =\"][^ =]*")
_QUOTED = re.compile(r'"(?:[^"\\]|\\.)*"', re.DOTALL)


class BadSettings(RequestRefused):
    """The settings have a syntax error. The text has its place."""


def parse(text: str) -> dict[str, str]:
    """
    Return the settings by name, in order.

    @raise BadSettings: the text has a syntax error.

    >>> parse('provider=aws tag_value="consul server"')
    {'provider': 'aws', 'tag_value': 'consul server'}
    """
    found: dict[str, str] = {}
    text = text.strip()
    at = 0
    while at < len(text):
        at, key = _token(text, at, "")
        if key in found:
            raise BadSettings(f"{key}: duplicate key")
        at = _skip_spaces(text, at)
        if text[at : at + 1] != "=":
            raise BadSettings(f"{key}: missing '='")
        at, found[key] = _token(text, at + 1, key)
        at = _skip_spaces(text, at)
    return found


def format_settings(settings: Mapping[str, str]) -> str:
    """
    Return a text for L{parse}.

    >>> print(format_settings({"provider": "aws", "tag_value": "consul server"}))
    provider=aws tag_value="consul server"
    """
    return " ".join(f"{_quoted(key)}={_quoted(value)}" for key, value in settings.items())


def _quoted(text: str) -> str:
    """Add quotes if the text needs them."""
    return text if _WORD.fullmatch(text) and text.isprintable() else quote(text)


def _skip_spaces(text: str, at: int) -> int:
    while text[at : at + 1] == " ":
        at += 1
    return at


def _token(text: str, at: int, key: str) -> tuple[int, str]:
    """
    Parse a key or a value.

    @param key: the key of the value; empty if a key is parsed.
    @return: its end, and its text.
    """
    at = _skip_spaces(text, at)
    lead = f"{key}: " if key else ""
    if text[at : at + 1] == '"':
        quoted = _QUOTED.match(text, at)
        if quoted is None:
            raise BadSettings(f"{lead}unbalanced quotes")
        value = unquote(quoted[0])
        if value is None:
            raise BadSettings(f"{lead}invalid syntax")
        return quoted.end(), value
    word = _WORD.match(text, at)
    if word is not None:
        return word.end(), word[0]
    if key:
        raise BadSettings(f"{key}: missing value")
    raise BadSettings('a key is missing before "="; a value with an equals sign must be in double quotes')

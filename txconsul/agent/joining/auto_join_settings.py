r"""
Parse the settings of cloud auto-join: C{provider=aws tag_key=role tag_value="consul server"}.

Keys and values with spaces, equals signs, quotes or backslashes must be in double quotes. A backslash starts an escape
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


class BadAutoJoinSettings(RequestRefused):
    """The settings have a syntax error. The message names the key."""


def parse(text: str) -> dict[str, str]:
    """
    Parse a cloud auto-join string into its settings by name, in order.

    @raise BadAutoJoinSettings: the text has a syntax error.

    >>> parse('provider=aws tag_value="consul server"')
    {'provider': 'aws', 'tag_value': 'consul server'}
    """
    settings: dict[str, str] = {}
    text = text.strip()
    position = 0
    while position < len(text):
        position, key = _parse_token(text, position, "")
        if key in settings:
            raise BadAutoJoinSettings(f"{key}: duplicate key")
        position = _skip_spaces(text, position)
        if text[position : position + 1] != "=":
            raise BadAutoJoinSettings(f"{key}: missing '='")
        position, settings[key] = _parse_token(text, position + 1, key)
        position = _skip_spaces(text, position)
    return settings


def format_settings(settings: Mapping[str, str]) -> str:
    """
    Format settings as a string that L{parse} accepts.

    >>> print(format_settings({"provider": "aws", "tag_value": "consul server"}))
    provider=aws tag_value="consul server"
    """
    return " ".join(f"{_quote_if_needed(key)}={_quote_if_needed(value)}" for key, value in settings.items())


def _quote_if_needed(text: str) -> str:
    """Add quotes if the text needs them."""
    return text if _WORD.fullmatch(text) and text.isprintable() else quote(text)


def _skip_spaces(text: str, at: int) -> int:
    while text[at : at + 1] == " ":
        at += 1
    return at


def _parse_token(text: str, at: int, key: str) -> tuple[int, str]:
    """
    Parse a key or a value.

    @param key: the key of the value; empty if a key is parsed.
    @return: the position after the key or value, and its text.
    """
    at = _skip_spaces(text, at)
    prefix = f"{key}: " if key else ""
    if text[at : at + 1] == '"':
        quoted = _QUOTED.match(text, at)
        if quoted is None:
            raise BadAutoJoinSettings(f"{prefix}unbalanced quotes")
        value = unquote(quoted[0])
        if value is None:
            raise BadAutoJoinSettings(f"{prefix}invalid syntax")
        return quoted.end(), value
    word = _WORD.match(text, at)
    if word is not None:
        return word.end(), word[0]
    if key:
        raise BadAutoJoinSettings(f"{key}: missing value")
    raise BadAutoJoinSettings('a key is missing before "="; a value with an equals sign must be in double quotes')

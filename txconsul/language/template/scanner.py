"""
Split a Go template into plain text and the words of its actions.

Source: the documentation of Go's package text/template.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from txconsul.language.template.functions import BadTemplate

_OPENING = re.compile(r"(?:(?<!\s)\s+)?\{\{-(?=[\sA-Za-z])|\{\{")
_COMMENT = re.compile(r"\s*/\*.*?\*/(?:\s+-\}\}\s*|\s*\}\})", re.DOTALL)
_WORD = re.compile(
    r"""
    (?P<space>\s+(?=-\}\})|\s+)
  | (?P<closing>-\}\}\s*|\}\})
  | (?P<text>"(?:[^"\\\n]|\\.)*"|`[^`]*`)
  | (?P<number>[-+]?(?:0[xXbBoO][0-9a-fA-F_]+|[0-9][0-9_]*(?:\.[0-9]*)?(?:[eE][-+]?[0-9]+)?))
  | (?P<field>\.[^\W\d]\w*)
  | (?P<variable>\$\w*)
  | (?P<name>[^\W\d]\w*)
  | (?P<sign>:=|[=|(),.])
    """,
    re.VERBOSE,
)
KEYWORDS = frozenset(["if", "else", "end", "range", "with", "break", "continue", "define", "template", "block"])


class Word(NamedTuple):
    """
    One word of an action.

    @ivar kind: C{text}, C{number}, C{field}, C{variable}, C{name}, C{sign}, or C{closing} for the closing braces.
    @ivar beside: there is no space before it.
    """

    kind: str
    text: str
    beside: bool


class ActionReader:
    """Returns the actions of a template, one by one."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0

    def next(self) -> tuple[str, list[Word]]:
        """Return the plain text before the next action, and the action's words; no words at the end of the template."""
        parts = []
        while True:
            match = _OPENING.search(self._text, self._at)
            parts.append(self._text[self._at : match.start() if match else len(self._text)])
            if match is None:
                self._at = len(self._text)
                return "".join(parts), []
            comment = _COMMENT.match(self._text, match.end())
            if comment is None:
                return "".join(parts), self._scan_action(match.end())
            self._at = comment.end()

    def _scan_action(self, at: int) -> list[Word]:
        words: list[Word] = []
        is_adjacent = False
        while at < len(self._text):
            match = _WORD.match(self._text, at)
            if match is None:
                raise BadTemplate(f"unexpected {self._text[at]!r} in template")
            at = match.end()
            kind = match.lastgroup or ""
            if kind == "closing":
                self._at = at
                return [*words, Word("closing", "", False)]
            if kind != "space":
                words.append(Word(kind, match[0], is_adjacent))
            is_adjacent = kind != "space"
        raise BadTemplate("unclosed action")

"""
Split an HCL 1 text into tokens.

Lines and columns count from 1, in characters. HCL reports the end of a text one column further each time it reaches it.
The scanner does the same, so that messages have the same positions as Consul's.

Source: the HCL 1 syntax specification (github.com/hashicorp/hcl, README and hcl/scanner).
"""

from __future__ import annotations

import re
from typing import NamedTuple, NoReturn

from txconsul.errors import TxconsulError


class HCLError(TxconsulError):
    """
    The text is not valid HCL, or exceeds a limit.

    @ivar line: from 1; 0 without a position.
    @ivar column: in characters, from 1.
    """

    def __init__(self, message: str, line: int = 0, column: int = 0) -> None:
        super().__init__(f"At {line}:{column}: {message}" if line else message)
        self.line = line
        self.column = column


class ScanError(HCLError):
    """There is no valid token at this position."""


class Token(NamedTuple):
    """
    @ivar kind: C{IDENT}, C{STRING}, C{NUMBER}, C{FLOAT}, C{BOOL}, C{HEREDOC}, C{EOF} or the name of a sign.
    @ivar text: as written.
    """

    kind: str
    text: str
    line: int
    column: int


_SIGNS = {
    "[": "LBRACK",
    "]": "RBRACK",
    "{": "LBRACE",
    "}": "RBRACE",
    ",": "COMMA",
    ".": "PERIOD",
    "=": "ASSIGN",
    "+": "ADD",
    "-": "SUB",
}
#: HCL's scanner reserves this character.
_RESERVED = "\ue123"
_LETTER = r"(?:[A-Za-z_]|(?![\x00-\x7f])[^\W\d_])"
#: Spaces and comments between tokens. The last line comment is a group: a comment at the very end of the text changes
#: the reported column.
_BETWEEN = re.compile(r"(?:[ \t\r\n]+|((?:\#|//)[^\n]*)|/\*.*?\*/)+", re.DOTALL)
_WORD = re.compile(
    rf"""
    (?P<IDENT>{_LETTER}(?:{_LETTER}|\d|[-.])*)
  | (?P<sign>[\[\]{{}},=+])
  | (?P<string>")
  | (?P<hex>-?0[xX][0-9a-fA-F]*)
  | (?P<FLOAT>-?[0-9]+(?:\.[0-9]*(?:[eE][-+]?[0-9]*)?|[eE][-+]?[0-9]*)|\.[0-9]+(?:[eE][-+]?[0-9]*)?)
  | (?P<NUMBER>-?[0-9]+)
  | (?P<heredoc><)
  | (?P<other>[-.])
    """,
    re.VERBOSE,
)
_HEREDOC = re.compile(rf"<<(-?)((?:{_LETTER}|\d)*)(?:[ \t]*(\n|$)|(.))")
_ESCAPE = re.compile(r'\\(?:[abfnrtv\\"]|[0-7]{3}|x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})')
_PART_OF_ESCAPE = re.compile(r"\\(?:[0-7]{0,3}|x[0-9a-fA-F]{0,2}|u[0-9a-fA-F]{0,4}|U[0-9a-fA-F]{0,8})")
#: The characters in a string that need special handling.
_STOPS = re.compile(r'["\\\n{}$]')


#: Common wrong characters, for example from word processors, and a hint for each.
_HINTS = {
    **dict.fromkeys("\u2018\u2019\u201a\u201c\u201d\u201e\u00ab\u00bb'", "; strings need straight double quotes"),
    ":": "; a key and its value are separated by =",
    ";": "; values are separated by new lines or commas",
}


class Scanner:
    """Returns the tokens of a text, one by one. L{unscan} puts the last one back."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._line = 1
        self._line_start = 0
        self._ends_met = 0
        self._again = False
        self.token = Token("EOF", "", 1, 1)
        for bad, message in (
            ("\x00", "unexpected null character (0x00)"),
            (_RESERVED, "unicode code point U+E123 reserved for internal use"),
        ):
            if bad in text:
                self._fail(message, text.index(bad))

    def scan(self) -> Token:
        """
        Return the next token; C{EOF} at the end, each time.

        @raise HCLError: there is no valid token here.
        """
        if self._again:
            self._again = False
        else:
            self.token = self._next_token()
        return self.token

    def unscan(self) -> None:
        """Make the next L{scan} return the same token again."""
        self._again = True

    def _next_token(self) -> Token:
        text = self._text
        skipped = _BETWEEN.match(text, self._at)
        if skipped is not None:
            self._advance(skipped.end())
            self._ends_met += skipped.end(1) == len(text)
        start = self._at
        match = _WORD.match(text, start)
        if match is None:
            return self._end_or_illegal(start)
        kind, end = match.lastgroup or "", match.end()
        if kind == "sign" or kind == "other":
            kind = _SIGNS[match.group()]
        elif kind == "string":
            kind, end = "STRING", self._string_end(start)
        elif kind == "heredoc":
            kind, end = "HEREDOC", self._heredoc_end(start)
        elif kind == "IDENT":
            if match.group() in ("true", "false"):
                kind = "BOOL"
            self._ends_met += end == len(text)
        else:
            kind = self._number_kind(kind, match.group(), end)
        token = Token(kind, text[start:end], self._line, start - self._line_start + 1)
        if kind == "STRING" or kind == "HEREDOC":
            self._advance(end)
        else:
            self._at = end
        return token

    def _end_or_illegal(self, start: int) -> Token:
        """Handle the end of the text, or a character that no token starts with."""
        text = self._text
        if text.startswith("/*", start):
            self._fail("comment not terminated", len(text))
        if start < len(text):
            hint = _HINTS.get(text[start], "")
            self._fail("expected '/' for comment" if text[start] == "/" else f"illegal char{hint}", start)
        self._ends_met += 1
        return Token("EOF", "", self._line, len(text) - self._line_start + self._ends_met)

    def _advance(self, end: int) -> None:
        """Move to C{end}, and count the lines."""
        newlines = self._text.count("\n", self._at, end)
        if newlines:
            self._line += newlines
            self._line_start = self._text.rindex("\n", self._at, end) + 1
        self._at = end

    def _fail(self, message: str, at: int) -> NoReturn:
        line = self._text.count("\n", 0, at) + 1
        raise ScanError(message, line, at - (self._text.rfind("\n", 0, at) + 1) + 1)

    def _number_kind(self, kind: str, text: str, end: int) -> str:
        digits = text.lstrip("-")
        if kind == "hex" and len(digits) == 2:
            self._fail("illegal hexadecimal number", end)
        if kind == "NUMBER" and digits[0] == "0" and re.search("[89]", digits):
            self._fail("illegal octal number", end)
        if end == len(self._text):
            self._ends_met += 1 if kind == "hex" else 2
        return "FLOAT" if kind == "FLOAT" else "NUMBER"

    def _string_end(self, start: int) -> int:
        """Return the position after the closing quote. In C{${...}}, quotes and newlines are ordinary characters."""
        text, at, open_braces = self._text, start + 1, 0
        while True:
            special = _STOPS.search(text, at)
            if special is None:
                self._fail("literal not terminated", len(text))
            at = special.end()
            char = special.group()
            if char == '"' and not open_braces:
                return at
            if char == "\n" and not open_braces:
                self._fail("literal not terminated", special.start())
            elif char == "\\":
                escape = _ESCAPE.match(text, special.start())
                if escape is None:
                    part = _PART_OF_ESCAPE.match(text, special.start())
                    self._fail(r"illegal char escape; a backslash is written as \\", part.end() if part else at)
                at = escape.end()
            elif char == "$" and not open_braces:
                if text[at : at + 1] == "{":
                    open_braces, at = 1, at + 1
            elif char == "{" and open_braces:
                open_braces += 1
            elif char == "}" and open_braces:
                open_braces -= 1

    def _heredoc_end(self, start: int) -> int:
        """Return the position after the line that ends the heredoc."""
        text = self._text
        match = _HEREDOC.match(text, start)
        if match is None:
            self._fail("heredoc expected second '<', didn't see it", start + 1)
        _, anchor, newline, invalid_character = match.groups()
        if invalid_character:
            self._fail("invalid characters in heredoc anchor", match.start(4))
        if not newline:
            self._fail("heredoc not terminated", match.end())
        if not anchor:
            self._fail("zero-length heredoc anchor", match.start(3))
        # editors may leave spaces after an anchor, which are ignored
        closing = re.compile(rf"^[ \t\v\f\r]*{re.escape(anchor)}[ \t\r]*(?:\n|\Z)", re.MULTILINE)
        closing_match = closing.search(text, match.end())
        if closing_match is None:
            self._fail("heredoc not terminated", len(text))
        return closing_match.end()

"""
Parse Go's regular expressions.

The syntax is RE2's: no back references and no look-around, so that matching takes time proportional to the length of
the text. L{txconsul.language.regexp.matching} finds whether there is a match, L{txconsul.language.regexp.groups} the
text of its groups.

Departures: of Unicode's classes, only general categories (C{\\p{L}}, C{\\pN}, C{\\p{Any}}) are supported, not scripts.
Patterns may nest C{DEPTH_MAX} groups instead of a thousand.

Source: RE2's syntax page and the documentation of Go's regexp/syntax.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Collection
from unicodedata import category

import msgspec

from txconsul.errors import TxconsulError
from txconsul.language.recursion import Recursive, run_recursive

#: Maximum nesting of groups. A tree can be far higher, since C{a?(?i)?} repeats a repetition without a group.
DEPTH_MAX = 60
#: Maximum number of counted repetitions, with nested repetitions multiplied: RE2's limit.
REPEAT_MAX = 1000


class BadRegexp(TxconsulError):
    """The pattern is not valid in Go. The message is Go's, with the part that is wrong."""

    def __init__(self, what: str, part: str) -> None:
        super().__init__(f"error parsing regexp: {what}: `{part}`")


class ClassMembers(msgspec.Struct, frozen=True):
    """
    A part of a character class: ranges (first and last character, inclusive) or a general category.

    @ivar ranges: they are sorted, and do not overlap.
    @ivar category: the start of the category's name; empty for ranges.
    """

    ranges: tuple[tuple[str, str], ...] = ()
    category: str = ""
    negated: bool = False

    def has(self, letter: str) -> bool:
        """Return whether the character is in the ranges or the category, before negation."""
        if self.category and category(letter).startswith(self.category):
            return True
        after = bisect_right(self.ranges, (letter, "\U0010ffff"))
        return after > 0 and letter <= self.ranges[after - 1][1]


class Chars(msgspec.Struct, frozen=True):
    """
    One character of a class.

    @ivar fold: ignore case. As in Go, negation applies after that.
    """

    members: tuple[ClassMembers, ...]
    negated: bool = False
    fold: bool = False

    def has(self, letter: str) -> bool:
        """Return whether the character is in the class."""
        letters = _cases(letter) if self.fold else (letter,)
        for member in self.members:
            if any(map(member.has, letters)) is not member.negated:
                return not self.negated
        return self.negated

    def merged(self) -> Chars:
        """Return the same class with few members: one for all plain ranges, and each named class once."""
        if len(self.members) < 2:
            return self
        ranges: list[tuple[str, str]] = []
        for low, high in sorted({pair for member in self.members if not member.negated for pair in member.ranges}):
            if ranges and low <= ranges[-1][1]:
                ranges[-1] = ranges[-1][0], max(high, ranges[-1][1])
            else:
                ranges.append((low, high))
        named = dict.fromkeys([member for member in self.members if member.negated or member.category])
        return Chars((ClassMembers(tuple(ranges)), *named), self.negated, self.fold)


class Anchor(msgspec.Struct, frozen=True):
    """A position: C{^} and C{$} (text), C{<} and C{>} (line), C{b} and C{B} (word)."""

    kind: str


class Concat(msgspec.Struct, frozen=True):
    """Parts one after the other. Without parts, the empty string."""

    parts: tuple[Node, ...]


class Alternate(msgspec.Struct, frozen=True):
    """One of several alternatives."""

    parts: tuple[Node, ...]


class Repeat(msgspec.Struct, frozen=True):
    """
    A repetition. C{most} is -1 without a maximum.

    @ivar product: the largest product of the counts in C{{n,m}} of this repetition and of nested ones.
    @ivar lazy: prefer fewer repetitions.
    """

    part: Node
    least: int
    most: int
    product: int
    lazy: bool = False


class CaptureGroup(msgspec.Struct, frozen=True):
    """A capturing group. Numbers start at 1."""

    part: Node
    number: int


Node = Chars | Anchor | Concat | Alternate | Repeat | CaptureGroup

#: Letters that differ only in case from another one, but that neither C{str.upper} nor C{str.lower} returns.
_RARE_CASES = (
    "\u00b5\u017f\u0345\u03c2\u03d0\u03d1\u03d5\u03d6\u03f0\u03f1\u03f4\u03f5\u1c80\u1c81\u1c82\u1c83\u1c84\u1c85"
    "\u1c86\u1c87\u1c88\u1e9b\u1e9e\u1fbe\u2126\u212a\u212b"
)
_MORE_CASES = {low: [one for one in _RARE_CASES if one.casefold() == low] for low in map(str.casefold, _RARE_CASES)}
_DIGIT = (("0", "9"),)
_UPPER, _LOWER = (("A", "Z"),), (("a", "z"),)
_WORD = (*_DIGIT, *_UPPER, ("_", "_"), *_LOWER)
#: C{\d}, C{\s} and C{\w}.
_PERL = {"d": _DIGIT, "s": (("\t", "\n"), ("\f", "\r"), (" ", " ")), "w": _WORD}
_POSIX = {
    "alnum": (*_DIGIT, *_UPPER, *_LOWER),
    "alpha": (*_UPPER, *_LOWER),
    "ascii": (("\0", "\x7f"),),
    "blank": (("\t", "\t"), (" ", " ")),
    "cntrl": (("\0", "\x1f"), ("\x7f", "\x7f")),
    "digit": _DIGIT,
    "graph": (("!", "~"),),
    "lower": _LOWER,
    "print": ((" ", "~"),),
    "punct": (("!", "/"), (":", "@"), ("[", "`"), ("{", "~")),
    "space": (("\t", "\r"), (" ", " ")),
    "upper": _UPPER,
    "word": _WORD,
    "xdigit": (*_DIGIT, ("A", "F"), ("a", "f")),
}
_ESCAPES = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
#: The general categories of Unicode, and their first letters.
_CATEGORIES = frozenset(map(category, map(chr, range(0x3000)))) | {*"CLMNPSZ", "Cs", "Co"}
_COUNT = re.compile(r"\{([0-9]+)(?:(,)([0-9]*))?\}")
_NAMED = re.compile(r"\(\?P?<([0-9A-Za-z_]+)>")
_UNICODE = re.compile(r"\\([pP])(?:\{(\^?)([^}]*)\}|([^{]))")
_POSIX_CLASS = re.compile(r"\[:(\^?)([a-z]+):\]")
_HEX = re.compile(r"\\x(?:\{([0-9A-Fa-f]+)\}|([0-9A-Fa-f]{2}))")
_OCTAL = re.compile(r"\\(?:0[0-7]{0,2}|[1-7][0-7]{1,2})")
_FLAGS = "imsU"


class _Flags(msgspec.Struct, frozen=True):
    fold: bool = False
    lines: bool = False
    dot_all: bool = False
    swap_greed: bool = False


def parse(pattern: str, categories: Collection[str] = _CATEGORIES, depth_max: int = DEPTH_MAX) -> Node:
    """
    Parse a pattern.

    @param categories: the valid names of Unicode classes. Only general categories can be matched.
    @raise BadRegexp: the pattern is not valid in Go, or not supported here.
    """
    return _Parser(pattern, categories, depth_max).parse()


def _cases(letter: str) -> Collection[str]:
    """Return the letter in upper, lower and title case."""
    low = letter.casefold()
    cases = {letter, letter.lower(), letter.upper(), letter.title(), low, low.upper(), *_MORE_CASES.get(low, ())}
    return {variant for variant in cases if len(variant) == 1 and variant.casefold() == low}  # not I for a dotless i


def children(node: Node) -> tuple[Node, ...]:
    """Return the nodes directly below a node."""
    if isinstance(node, (Repeat, CaptureGroup)):
        return (node.part,)
    return node.parts if isinstance(node, (Concat, Alternate)) else ()


def _product(tree: Node) -> int:
    """Return the largest product of nested counted repetitions."""
    largest, unvisited = 0, [tree]
    while unvisited:
        node = unvisited.pop()
        if isinstance(node, Repeat):
            largest = max(largest, node.product)
        elif parts := children(node):
            unvisited += parts
        else:
            largest = max(largest, 1)
    return largest


#: A byte that is not valid UTF-8, as a surrogate escape.
_NO_UTF8 = re.compile("[\udc80-\udcff]")


class _Parser:
    def __init__(self, pattern: str, categories: Collection[str], depth_max: int) -> None:
        self.depth_max = depth_max
        self.text = pattern
        self.categories = categories
        self.at = 0
        self.depth = 0
        self.groups = 0
        self.flags = _Flags()
        self.last_posix_end = pattern.rfind(":]")

    def parse(self) -> Node:
        stray = _NO_UTF8.search(self.text)
        if stray is not None:
            raise self._syntax_error("invalid UTF-8", stray.start())
        node = run_recursive(self._parse_alternatives())
        if self.at < len(self.text):
            raise self._syntax_error("unexpected )", 0)
        return node

    def _syntax_error(self, what: str, start: int, end: int | None = None) -> BadRegexp:
        return BadRegexp(what, self.text[start:end])

    # ---- structure ----

    def _parse_alternatives(self) -> Recursive[Node]:
        parts = [(yield from self._parse_sequence())]
        while self.text.startswith("|", self.at):
            self.at += 1
            parts.append((yield from self._parse_sequence()))
        return Alternate(tuple(parts)) if parts[1:] else parts[0]

    def _parse_sequence(self) -> Recursive[Node]:
        parts: list[Node] = []
        last_repeat_at = -1  # start of the previous repetition, if it is directly before this position
        while self.at < len(self.text) and self.text[self.at] not in "|)":
            at = self.at
            bounds = self._bounds()
            if bounds is None:
                last_repeat_at = -1
                if self.text[at] == "(":
                    yield from self._parse_group(parts)
                else:
                    self._atom(parts)
                continue
            lazy = self.flags.swap_greed
            if self.text.startswith("?", self.at):
                self.at += 1
                lazy = not lazy
            if last_repeat_at >= 0:
                raise self._syntax_error("invalid nested repetition operator", last_repeat_at, self.at)
            if not parts:
                raise self._syntax_error("missing argument to repetition operator", at, self.at)
            least, most = bounds
            part = parts.pop()
            times = max(least, most) if self.text[at] == "{" else 1
            node = Repeat(part, least, most, times * _product(part), lazy)
            if node.product > REPEAT_MAX:
                raise self._syntax_error("invalid repeat count", at, self.at)
            parts.append(node)
            last_repeat_at = at
        return parts[0] if len(parts) == 1 else Concat(tuple(parts))

    def _bounds(self) -> tuple[int, int] | None:
        """Parse a repetition operator, and return its minimum and maximum (-1 for none); None if there is none here."""
        sign = self.text[self.at]
        if sign in "*+?":
            self.at += 1
            return {"*": (0, -1), "+": (1, -1), "?": (0, 1)}[sign]
        match = _COUNT.match(self.text, self.at) if sign == "{" else None
        if match is None:
            return None
        start, self.at = self.at, match.end()
        digits = match[1], match[3] or "0"
        if any(len(digit) > 1 and digit[0] == "0" for digit in digits):
            self.at = start  # Go treats it as plain text
            return None
        if any(len(digit) > 4 for digit in digits):
            raise self._syntax_error("invalid repeat count", start, self.at)
        least = int(match[1])
        most = least if match[2] is None else int(match[3]) if match[3] else -1
        if max(least, most) > REPEAT_MAX or 0 <= most < least:
            raise self._syntax_error("invalid repeat count", start, self.at)
        return least, most

    def _atom(self, parts: list[Node]) -> None:
        """Parse the next element, which is no group, and add it to C{parts}."""
        sign = self.text[self.at]
        if sign == "[":
            parts.append(self._parse_class())
        elif sign == "\\":
            self._parse_escape(parts)
        else:
            self.at += 1
            parts.append(self._unescaped_node(sign))

    def _unescaped_node(self, sign: str) -> Node:
        if sign == ".":
            return Chars(() if self.flags.dot_all else (ClassMembers((("\n", "\n"),)),), negated=True)
        if sign == "^":
            return Anchor("<" if self.flags.lines else "^")
        if sign == "$":
            return Anchor(">" if self.flags.lines else "$")
        return self._literal(sign)

    def _literal(self, letter: str) -> Chars:
        return Chars((ClassMembers(((letter, letter),)),), fold=self.flags.fold)

    def _parse_group(self, parts: list[Node]) -> Recursive[None]:
        start, outer_flags, group_number = self.at, self.flags, 0
        if self.text.startswith("(?", start):
            name_prefix = next((sign for sign in ("(?P<", "(?<") if self.text.startswith(sign, start)), "")
            if name_prefix and len(self.text) > start + len(name_prefix):
                self._skip_group_name(start)
                group_number = self._next_group_number()
            elif not self._read_flags(start):
                return  # flags for the rest of the current group
        else:
            self.at += 1
            group_number = self._next_group_number()
        self.depth += 1
        if self.depth > self.depth_max:
            raise self._syntax_error("expression nests too deeply", 0)
        inner = yield self._parse_alternatives()
        parts.append(CaptureGroup(inner, group_number) if group_number else inner)
        self.depth -= 1
        if self.at >= len(self.text):
            raise self._syntax_error("missing closing )", 0)
        self.at += 1
        self.flags = outer_flags

    def _next_group_number(self) -> int:
        self.groups += 1
        return self.groups

    def _skip_group_name(self, start: int) -> None:
        end = self.text.find(">", start) + 1
        if not end:
            raise self._syntax_error("invalid named capture", start)
        match = _NAMED.match(self.text, start)
        if match is None:
            raise self._syntax_error("invalid named capture", start, end)
        self.at = end

    def _read_flags(self, start: int) -> bool:
        """
        Parse flags, and the colon or parenthesis after them.

        @return: whether a group follows, to which the flags apply.
        """
        enabled = {"i": self.flags.fold, "m": self.flags.lines, "s": self.flags.dot_all, "U": self.flags.swap_greed}
        is_enabling, has_letter = True, False
        for at in range(start + 2, len(self.text)):
            letter = self.text[at]
            if letter in _FLAGS:
                enabled[letter] = is_enabling
                has_letter = True
            elif letter == "-" and is_enabling:
                is_enabling, has_letter = False, False
            elif letter in ":)" and (is_enabling or has_letter):
                self.at = at + 1
                self.flags = _Flags(enabled["i"], enabled["m"], enabled["s"], enabled["U"])
                return letter == ":"
            else:
                raise self._syntax_error("invalid or unsupported Perl syntax", start, at + 1)
        raise self._syntax_error("invalid or unsupported Perl syntax", start)

    # ---- escapes ----

    def _parse_escape(self, parts: list[Node]) -> None:
        letter = self.text[self.at + 1 : self.at + 2]
        if letter in ("A", "b", "B", "z"):
            self.at += 2
            parts.append(Anchor({"A": "^", "z": "$"}.get(letter, letter)))
        elif letter == "Q":
            end = self.text.find("\\E", self.at)
            quoted = self.text[self.at + 2 : end if end >= 0 else None]
            self.at = end + 2 if end >= 0 else len(self.text)
            parts += [self._literal(letter) for letter in quoted]
        else:
            named = self._named_class()
            parts.append(self._literal(self._one_letter()) if named is None else Chars((named,), fold=self.flags.fold))

    def _named_class(self) -> ClassMembers | None:
        r"""Parse a class such as C{\d} or C{\pL}."""
        letter = self.text[self.at + 1 : self.at + 2]
        if letter and letter in "dswDSW":
            self.at += 2
            return ClassMembers(_PERL[letter.lower()], negated=letter.isupper())
        if not letter or letter not in "pP":
            return None
        start = self.at
        match = _UNICODE.match(self.text, start)
        if match is None:
            raise self._syntax_error("invalid character class range", start)
        self.at = match.end()
        negated = (match[1] == "P") is not (match[2] == "^")
        name = match[4] or match[3]
        if name == "Any":
            return ClassMembers(negated=not negated)
        if name not in self.categories:
            raise self._syntax_error("invalid character class range", start, self.at)
        return ClassMembers((), name, negated)

    def _one_letter(self) -> str:
        """Parse an escape for one character."""
        start = self.at
        letter = self.text[start + 1 : start + 2]
        if not letter:
            raise BadRegexp("trailing backslash at end of expression", "")
        if match := _OCTAL.match(self.text, start):
            self.at = match.end()
            return chr(int(match[0][1:], 8))
        if match := _HEX.match(self.text, start):
            self.at = match.end()
            digits = (match[1] or match[2]).lstrip("0") or "0"
            if len(digits) > 6 or int(digits, 16) > 0x10FFFF:
                raise self._syntax_error("invalid escape sequence", start, self.at)
            return chr(int(digits, 16))
        self.at += 2
        if letter in _ESCAPES:
            return _ESCAPES[letter]
        if letter < "\x80" and not letter.isalnum():
            return letter
        raise self._syntax_error("invalid escape sequence", start, self.at)

    # ---- classes ----

    def _parse_class(self) -> Chars:
        start = self.at
        self.at += 1
        negated = self.text.startswith("^", self.at)
        self.at += negated
        members: list[ClassMembers] = []
        is_first = True
        while is_first or not self.text.startswith("]", self.at):
            if self.at >= len(self.text):
                raise self._syntax_error("missing closing ]", start)
            named_class = self._parse_posix() or (self._named_class() if self.text[self.at] == "\\" else None)
            members.append(ClassMembers((self._range(start),)) if named_class is None else named_class)
            is_first = False
        self.at += 1
        return Chars(tuple(members), negated, self.flags.fold)

    def _parse_posix(self) -> ClassMembers | None:
        if not self.text.startswith("[:", self.at) or self.last_posix_end < self.at + 2:
            return None
        end = self.text.find(":]", self.at + 2)
        match = _POSIX_CLASS.match(self.text, self.at)
        if match is None or match[2] not in _POSIX:
            raise self._syntax_error("invalid character class range", self.at, end + 2)
        self.at = match.end()
        return ClassMembers(_POSIX[match[2]], negated=bool(match[1]))

    def _range(self, start: int) -> tuple[str, str]:
        """Parse one character, or two with a dash between them."""
        at = self.at
        low = high = self._parse_class_char(start)
        if self.text.startswith("-", self.at) and self.text[self.at + 1 : self.at + 2] not in ("", "]"):
            self.at += 1
            high = self._parse_class_char(start)
            if high < low:
                raise self._syntax_error("invalid character class range", at, self.at)
        return low, high

    def _parse_class_char(self, start: int) -> str:
        if self.at >= len(self.text):
            raise self._syntax_error("missing closing ]", start)
        letter = self.text[self.at]
        if letter == "\\":
            return self._one_letter()
        self.at += 1
        return letter

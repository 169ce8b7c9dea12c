"""
Parse command line flags as Go's package flag does.

Flags are C{-name value}, C{-name=value} and the same with two dashes. A boolean takes a value only after C{=}. Parsing
stops at the first argument that is not a flag, and after C{--}. Errors and the list of flags have the messages of
Consul's command line.

Flags are declared in a table, and one call parses the arguments::

    FLAGS = (Flag("stale", BOOL, "Allow any server to respond."), Flag("wait", DURATION, "How long to wait."))
    parsed = parse(FLAGS, ["-stale", "-wait=5s", "key"])
    parsed["stale"], parsed["wait"], parsed.rest     # True, 5000000000, ["key"]

Source: the documentation of Go's package flag.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from txconsul.basics.spelling import did_you_mean, nearest
from txconsul.errors import TxconsulError, mask_secrets
from txconsul.language.duration import BadDuration, format_duration, parse_duration
from txconsul.language.go.quote import quote
from txconsul.language.go.strconv import NumError, atoi, parse_bool, parse_float, parse_int, parse_uint


class FlagError(TxconsulError):
    """The arguments are invalid. C{str(error)} is Go's message, without what looks like a secret."""

    def __init__(self, text: str) -> None:
        super().__init__(mask_secrets(text))


class UnknownFlag(FlagError):
    """No flag has this C{name}."""

    def __init__(self, name: str, hint: str) -> None:
        super().__init__(f"flag provided but not defined: -{name}{hint}")
        self.name = name


class HelpRequested(TxconsulError):
    """The arguments have C{-h} or C{-help}, and the table has no flag of that name."""

    text = "flag: help requested"


class BadFlagValue(ValueError):
    """The value of a flag is invalid. The message becomes the end of the user's error message."""


def _with_go_errors(read: Callable[[str], object]) -> Callable[[str], object]:
    """Return a parser with the errors of Go's own flag types, which do not give the cause."""

    def value(text: str) -> object:
        try:
            return read(text)
        except NumError as error:
            raise BadFlagValue("value out of range" if error.is_range else "parse error") from None

    return value


class FlagKind(NamedTuple):
    """
    The type of a flag's value.

    @ivar read: converts a string to a value; raises L{ValueError} with the end of the error message.
    @ivar word: the placeholder for the value in the list of flags.
    @ivar zero: the default where the flag declares none. It is not shown.
    @ivar boolean: the flag needs no value.
    @ivar gather: C{(value so far, new value) -> value}, or None where the last value counts. It must not change the
        value so far, since a default may be shared.
    """

    read: Callable[[str], object]
    word: str
    zero: object = None
    boolean: bool = False
    gather: Callable[[Any, Any], object] | None = None

    def show(self, value: object) -> str:
        """Return a default as the list of flags shows it."""
        if isinstance(value, bool):
            return "true" if value else "false"
        if isinstance(value, str):
            return quote(value) if self.word == "string" else value
        if self.word == "duration" and isinstance(value, int):
            return format_duration(value)
        if isinstance(value, list):
            return ",".join(map(str, value))
        return str(value)


def _parse_key_value(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not equals:
        raise BadFlagValue(f'Missing "=" value in argument: {text}')
    return key, value


def _parse_pair(text: str) -> tuple[str, str]:
    key, _, value = text.partition(":")
    return key, value


def _parse_duration(text: str) -> int:
    try:
        return parse_duration(text)
    except BadDuration:
        unit = " (it has no unit: write 5s for seconds)" if text.isdecimal() else ""
        raise BadFlagValue(f"parse error{unit}") from None


BOOL = FlagKind(_with_go_errors(parse_bool), "", zero=False, boolean=True)
STRING = FlagKind(str, "string", zero="")
INT = FlagKind(_with_go_errors(parse_int), "int", zero=0)
UINT = FlagKind(_with_go_errors(parse_uint), "uint", zero=0)
FLOAT = FlagKind(_with_go_errors(parse_float), "float", zero=0.0)
#: Nanoseconds.
DURATION = FlagKind(_parse_duration, "duration", zero=0)
#: A list; the flag may be repeated.
LIST = FlagKind(str, "value", zero=[], gather=lambda old, new: [*old, new])
#: A dict from C{key:value}; the flag may be repeated.
PAIRS = FlagKind(_parse_pair, "value", zero={}, gather=lambda old, new: {**old, new[0]: new[1]})
#: A dict from C{key=value}; the flag may be repeated.
KEY_VALUES = FlagKind(_parse_key_value, "value", zero={}, gather=lambda old, new: {**old, new[0]: new[1]})
#: Flags whose value is None if they were not given.
OPTIONAL_BOOL = FlagKind(parse_bool, "", boolean=True)
OPTIONAL_STRING = FlagKind(str, "value")
OPTIONAL_INT = FlagKind(atoi, "value")
OPTIONAL_UINT = FlagKind(parse_uint, "value")
OPTIONAL_DURATION = FlagKind(parse_duration, "value")


class Flag(NamedTuple):
    """
    One flag.

    @ivar name: without dashes.
    @ivar usage: the description in the list of flags. A word in back quotes is the placeholder for the value.
    @ivar default: the value without the flag. None means the type's default.
    @ivar into: the key of the value in L{Parsed}, if it is not the flag's name. Several flags may share one.
    @ivar hidden: not in the list of flags.
    @ivar ignored: why the flag has no effect, for a warning. Empty if it has one.
    """

    name: str
    kind: FlagKind
    usage: str
    default: object = None
    into: str = ""
    hidden: bool = False
    ignored: str = ""

    @property
    def key(self) -> str:
        return self.into or self.name

    @property
    def initial(self) -> object:
        return self.kind.zero if self.default is None else self.default


class Parsed:
    """
    The parsed arguments.

    @ivar values: by key, with defaults.
    @ivar given: the keys of the flags that were given.
    @ivar rest: the arguments after the flags.
    """

    def __init__(self, values: dict[str, Any]) -> None:
        self.values = values
        self.given: set[str] = set()
        self.rest: list[str] = []

    def __getitem__(self, key: str) -> Any:
        return self.values[key]


def parse(flags: Iterable[Flag], arguments: Sequence[str]) -> Parsed:
    """
    Parse the flags at the start of C{arguments}.

    @raise FlagError: an unknown flag, a missing value, or an invalid value.
    @raise HelpRequested: C{-h} or C{-help}, if no flag has that name.
    """
    flags_by_name: dict[str, Flag] = {}
    values: dict[str, object] = {}
    for flag in flags:
        if flag.name in flags_by_name:
            raise ValueError(f"flag redefined: {flag.name}")
        flags_by_name[flag.name] = flag
        values.setdefault(flag.key, flag.initial)
    parsed = Parsed(values)
    at = 0
    while at < len(arguments):
        word = arguments[at]
        if len(word) < 2 or word[0] != "-":
            break
        at += 1
        if word == "--":
            break
        name, equals, text = word[2 if word[1] == "-" else 1 :].partition("=")
        if not name or name[0] == "-":
            raise FlagError(f"bad flag syntax: {word}")
        definition = flags_by_name.get(name)
        if definition is None:
            if name in ("h", "help"):
                raise HelpRequested
            similar = nearest(name, [flag.name for flag in flags_by_name.values() if not flag.hidden])
            raise UnknownFlag(name, did_you_mean(similar and f"-{similar}"))
        if not equals:
            if definition.kind.boolean:
                text = "true"
            elif at < len(arguments):
                text = arguments[at]
                at += 1
            else:
                raise FlagError(f"flag needs an argument: -{name}")
        _set_value(parsed, definition, text)
    parsed.rest = list(arguments[at:])
    return parsed


def _set_value(parsed: Parsed, flag: Flag, text: str) -> None:
    try:
        value = flag.kind.read(text)
    except ValueError as error:
        noun = "invalid boolean value" if flag.kind.boolean else "invalid value"
        link = "for" if flag.kind.boolean else "for flag"
        raise FlagError(f"{noun} {quote(text)} {link} -{flag.name}: {error}") from None
    if flag.kind.gather is not None:
        value = flag.kind.gather(parsed.values[flag.key], value)
    parsed.values[flag.key] = value
    parsed.given.add(flag.key)


def unquote_usage(flag: Flag) -> tuple[str, str]:
    """
    Return the placeholder for a flag's value, and the usage without the back quotes.

    >>> unquote_usage(Flag("node", STRING, "The `name` of a node."))
    ('name', 'The name of a node.')
    """
    before, opening, rest = flag.usage.partition("`")
    word, closing, after = rest.partition("`")
    if opening and closing:
        return word, before + word + after
    return flag.kind.word, flag.usage


def defaults_text(flags: Iterable[Flag], title: str = "Usage:") -> str:
    """Return the list of flags in the format of Go's PrintDefaults, after C{title}. Every line ends with a newline."""
    lines = [title + "\n"] if title else []
    for flag in sorted(flags, key=lambda flag: flag.name):
        if flag.hidden:
            continue
        word, usage = unquote_usage(flag)
        head = f"  -{flag.name}" + (f" {word}" if word else "")
        # Go puts a short flag and its usage on one line, separated by a tab.
        line = head + ("\t" if len(head) <= 4 else "\n    \t") + usage.replace("\n", "\n    \t")
        if flag.default is not None and flag.default != flag.kind.zero:
            line += f" (default {flag.kind.show(flag.default)})"
        lines.append(line + "\n")
    return "".join(lines)

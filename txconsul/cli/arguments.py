"""
The arguments that a command declares, and what happens to surplus words.

Flags end at the first word that is not one. So behind an unquoted value, as in C{-description ops team}, all further
flags would be ignored, and C{-local false} would set the flag. Such lines are refused, with a corrected line. Other
surplus words are refused, or get a warning, as the command's L{Arguments} say.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple
lazy from shlex import quote

from txconsul.errors import TxconsulError, mask_secrets
from txconsul.language.go.flags import KEY_VALUES, LIST, Flag

#: In lower case: the spellings of Go, and other words that users mean so.
_FALSE = frozenset({"0", "f", "false", "n", "no", "off"})
_TRUE = frozenset({"1", "t", "true", "y", "yes", "on"})
#: Flags whose values often have spaces.
_TEXT_FLAGS = frozenset(
    {"common-name", "description", "display-name", "filter", "name", "reason", "rules", "selector", "config", "hcl"}
)
#: Flags whose values no message shows.
_SECRET_FLAGS = frozenset(
    {"token", "secret", "peering-token", "kubernetes-service-account-jwt", "config", "hcl", "encrypt"}
    | {"install", "use", "remove"}  # of keyring
)
_HIDDEN = "HIDDEN"


class Arguments(NamedTuple):
    """
    The words that a command takes behind its flags. The command itself reports missing ones.

    @ivar most: how many it takes. Further words are surplus.
    @ivar kind: what they are, if that needs rules of its own; see the constants below.
    @ivar tolerates: returns whether these surplus words get only a warning.
    @ivar too_many: the error message for other surplus words.
    @ivar status: the exit status after that message.
    @ivar has_secret: the last argument is a secret.
    @ivar loose_flag: the flag that a word without one is probably meant for.
    @ivar program_index: the place of a program's name among them. The words behind it are that program's.
    """

    most: int = sys.maxsize
    kind: str = ""
    tolerates: Callable[[list[str]], bool] = lambda words: False
    too_many: str = "Too many arguments (expected {most}, got {count})"
    status: int = 1
    has_secret: bool = False
    loose_flag: str = ""
    program_index: int | None = None


#: No arguments. Surplus words get a warning, since Consul ignores them and scripts may have them.
TOLERANT = Arguments(0, tolerates=lambda words: True)
#: No arguments, with the message that some of Consul's commands have.
ONLY_FLAGS = Arguments(0, too_many="Should have no non-flag arguments.")
#: Any number of files or names. The command fails, before it changes anything, if one of them does not exist.
MANY = Arguments()
#: Any number of addresses. The command succeeds if one of them works, so none may be a flag.
ADDRESSES = Arguments(kind="addresses")
#: A program and its arguments, which may be any words.
PROGRAM = Arguments(kind="program", program_index=0)
#: Options of a program. Only behind C{--} may they look like the command's flags.
PROGRAM_OPTIONS = Arguments(kind="options")
#: The command parses the flags between its arguments, and counts the other words.
INTERSPERSED = Arguments(kind="interspersed")


class SurplusWords(TxconsulError):
    """A command line is refused because of its surplus words. The message is for the user."""


class _Part(NamedTuple):
    """
    A flag with its value, or another word.

    @ivar flag: None for another word.
    @ivar start: what was typed before the value, such as C{-name=}.
    @ivar value: the flag's value or the word. It is None for a boolean flag without a value.
    """

    flag: Flag | None
    start: str
    value: str | None

    @property
    def is_switch(self) -> bool:
        """Whether this is a boolean flag without a value."""
        return self.flag is not None and self.flag.kind.boolean and self.value is None

    @property
    def is_secret(self) -> bool:
        """Whether this is a flag whose value is a secret."""
        return self.flag is not None and self.flag.name in _SECRET_FLAGS

    def __str__(self) -> str:
        """Return the part for a shell, without secrets."""
        if self.value is None:
            return self.start
        if self.is_secret:
            return self.start + _HIDDEN
        is_id = self.flag is not None and self.flag.name.endswith(("id", "accessor", "session"))
        return self.start + quote(self.value if is_id else mask_secrets(self.value))


class CommandLine:
    """
    The words of one run of a command.

    @ivar flag_before: the last flag that was parsed, directly before the arguments.
    """

    def __init__(
        self, name: str, flags: Sequence[Flag], declared: Arguments, words: list[str], rest: list[str]
    ) -> None:
        """
        @param words: all words behind the command's name.
        @param rest: those of them that stand behind the flags.
        """
        self._name, self._declared, self._rest = name, declared, rest
        self._flags = {flag.name: flag for flag in flags}
        self._head = list(self._parts(words[: len(words) - len(rest)]))
        self._has_dashes = bool(self._head) and self._head[-1].flag is None
        if self._has_dashes:
            self._head.pop()
        self._last = self._head[-1] if self._head else _Part(None, "", "")
        self.flag_before = self._last.flag

    def check(self) -> str:
        """
        Return a warning about the words behind the flags, or an empty string.

        @raise SurplusWords: the command must not run.
        """
        declared, rest = self._declared, self._rest
        if not rest or declared is INTERSPERSED:
            return ""
        surplus = rest[declared.most :]
        words_to_check = rest if surplus or declared is ADDRESSES else []
        if declared is PROGRAM_OPTIONS and not self._has_dashes:
            words_to_check = rest[: rest.index("--")] if "--" in rest else rest
        problem = self._problem(words_to_check)
        if surplus and not declared.tolerates(surplus):
            message = declared.too_many.format(most=declared.most, count=len(rest), words=self._shown_words())
            raise SurplusWords(f"{message}\n{self.advice(problem)}".lstrip() if problem else message)
        if problem:
            raise SurplusWords(self.advice(problem))
        if not surplus:
            return self._doubt()
        warning = f"Warning: extra words are ignored: {self._shown_words()}"
        return f"{warning}\n{self.advice('')}" if self._corrected() != (self._head, []) else warning

    def advice(self, problem: str, *added_flags: str) -> str:
        """Return a sentence about a problem, followed by the line that was probably meant."""
        flags, arguments = self._corrected(*added_flags)
        if self._declared.has_secret and arguments:
            arguments[-1] = _HIDDEN
        dashes = ["--"] if arguments and arguments[0].startswith("-") and arguments[0] != "-" else []
        line = " ".join(["txconsul", self._name, *map(str, flags), *dashes, *(str(_word(one)) for one in arguments)])
        return f"{problem} Did you mean:\n    {line}".lstrip()

    def late_flags(self) -> str:
        """Return the advice for flags among the arguments, after the command has failed; empty if there are none."""
        declared = self._declared
        is_literal = self._has_dashes or declared.kind or len(self._rest) > declared.most
        problem = "" if is_literal else self._late_flags(self._rest)
        return problem and self.advice(problem)

    def _problem(self, words: list[str]) -> str:
        """Return what would go wrong if these words, the first behind the flags, were ignored."""
        if words and self._last.is_switch and words[0].lower() in _FALSE:
            return f'{self._last.start} takes a value only after "=", so "{words[0]}" would not switch it off.'
        return self._late_flags(words)

    def _late_flags(self, words: list[str]) -> str:
        names = [word.partition("=")[0] for word in words if self._flag_of(word)]
        return f"Flags have to stand before the arguments and other words: {' '.join(names)}." if names else ""

    def _doubt(self) -> str:
        """Return a warning if one of the expected arguments looks like a flag, or like the value of one."""
        rest = self._rest
        if self._has_dashes:
            return ""
        if self._last.is_switch and len(rest) > 1 and rest[0].lower() in ("true", "false"):
            return f'Warning: "{rest[0]}" counts as an argument. {self._last.start} takes a value only after "=".'
        late = [word.partition("=")[0] for word in rest if self._flag_of(word)]
        if late and not self._declared.kind:
            return f"Warning: {late[0]} counts as an argument. If that is meant, write -- before the arguments."
        return ""

    def _shown_words(self) -> str:
        """Return the words behind the flags for a message, without secrets."""
        if self.flag_before and self.flag_before.name in _SECRET_FLAGS & _TEXT_FLAGS:
            return _HIDDEN  # they may be the rest of its value
        return " ".join(map(str, self._parts(self._rest)))

    def _flag_of(self, word: str) -> Flag | None:
        """Return the flag that a word would be if it stood before the arguments."""
        name = word.removeprefix("-").removeprefix("-").partition("=")[0]
        return self._flags.get(name) if word.startswith("-") else None

    def _parts(self, words: list[str]) -> Iterator[_Part]:
        """Yield the flags and the other words, as if flags could stand anywhere."""
        remaining = iter(words)
        for word in remaining:
            flag = self._flag_of(word)
            name, equals, value = word.partition("=")
            if flag is None:
                yield _word(word)
            elif equals:
                yield _Part(flag, f"{name}=", value)
            elif flag.kind.boolean:
                yield _Part(flag, word, None)
            else:
                yield _Part(flag, f"{word} ", next(remaining, ""))

    def _corrected(self, *added_flags: str) -> tuple[list[_Part], list[str]]:
        """
        Return the flags and the arguments that were probably meant. A surplus word belongs to the flag before it, or
        to the last argument, or is left out.

        @param added_flags: they replace the surplus words.
        """
        if added_flags:
            added = list(self._parts(list(added_flags)))
            return [*(part for part in self._head if part.flag not in [one.flag for one in added]), *added], []
        declared, rest = self._declared, self._rest
        end = rest.index("--") if "--" in rest else len(rest)
        parts = list(self._parts(rest[:end]))
        arguments_max = 0 if declared is PROGRAM_OPTIONS else declared.most
        arguments, after_dashes = [], rest[end + 1 :]
        surplus = sum(part.flag is None for part in parts) + len(after_dashes) - arguments_max
        flags, follows_flag = list(self._head), bool(self._head)
        for part in parts:
            word = part.value or ""
            if part.flag is not None:
                flags.append(part)
                follows_flag = True
            elif follows_flag and (surplus > 0 or declared is ADDRESSES) and (merged := self._take(flags[-1], word)):
                flags[-1:] = merged
                surplus -= 1
            else:
                arguments.append(word)
                follows_flag = False
        if declared is PROGRAM_OPTIONS:
            return flags, after_dashes
        arguments += after_dashes
        if 0 < arguments_max < len(arguments):
            arguments[arguments_max - 1] = " ".join(arguments[arguments_max - 1 :])
        return flags, arguments[:arguments_max]

    def _take(self, part: _Part, word: str) -> list[_Part]:
        """Merge a surplus word into the flag before it, and return the new parts; none if the word does not suit it."""
        if part.flag is None or word.startswith("--"):
            return []
        if part.is_switch and word.lower() in _TRUE | _FALSE:
            return [_Part(part.flag, f"{part.start}=", "true" if word.lower() in _TRUE else "false")]
        if part.is_switch and self._declared.loose_flag:
            return [part, *self._parts([f"-{self._declared.loose_flag}={word}"])]
        if part.flag.kind is LIST or (part.flag.kind is KEY_VALUES and "=" in word):
            return [part, part._replace(value=word)]
        if part.flag.name in _TEXT_FLAGS or part.flag.kind is KEY_VALUES:
            return [part._replace(value=f"{part.value} {word}")]
        return []


def _word(text: str) -> _Part:
    return _Part(None, "", text)

r"""
Go's regular expressions: whether a string has a match.

Python's module C{re} backtracks, and takes years for some patterns: C{(a+)+$} on thirty letters. Filters come from
every client that may read. So this follows RE2: the pattern becomes an automaton that looks at each character once.
States are made when a string reaches them, and cached for the next string.

Making states can still be expensive, up to C{PROGRAM_MAX} steps for a character. So the steps are counted: patterns
share an L{Allowance}, and raise L{TooCostly} when it is used up.

Source: Cox, Regular Expression Matching Can Be Simple And Fast (2007); Regular Expression Matching in the Wild (2010).
"""

from __future__ import annotations

from typing import Never

from txconsul.errors import InvalidRequest
from txconsul.language.regexp.program import PROGRAM_MAX, CompiledPattern
from txconsul.language.regexp.syntax import BadRegexp, Chars, parse

#: Cached transitions, about 100 bytes each. When there are more, the cache is cleared, as in RE2.
TRANSITIONS_MAX = 10_000
#: Instructions in states that use about as much memory as one transition.
_PLACES_A_STEP = 12
#: Maximum number of instructions that are followed to make states: about half a second of CPU time.
WORK_MAX = 500_000
#: The part of it that may be done without a pause.
STEP_WORK_MAX = 50_000
#: Characters of a pattern. Longer ones are refused before they are parsed.
PATTERN_MAX = 5000


class TooCostly(InvalidRequest):
    """The patterns needed too many states for these strings."""

    text = "Regular expression takes too long to match"


class Allowance:
    """
    The work that several patterns may do together.

    @ivar spent: instructions that were followed since the last L{refill}.
    @ivar limit: for C{spent}.
    """

    __slots__ = ("limit", "spent")

    def __init__(self) -> None:
        self.refill()

    def refill(self) -> None:
        """Reset the count for a new request."""
        self.spent, self.limit = 0, WORK_MAX

    def limit_step(self) -> None:
        """Allow L{STEP_WORK_MAX} from now on, if so much is left."""
        self.limit = min(self.spent + STEP_WORK_MAX, WORK_MAX)


class _State:
    """
    A state of the automaton.

    @ivar places: instructions, before empty steps are followed: which of them apply depends on the next character.
    @ivar before: the previous character; empty at the start of the text.
    @ivar steps: the next state, by the next character.
    @ivar at_end: whether the text may end here; None before this was computed.
    """

    __slots__ = ("at_end", "before", "places", "steps")

    def __init__(self, places: tuple[int, ...], before: str) -> None:
        self.places = places
        self.before = before
        self.steps: dict[str, _State] = {}
        self.at_end: bool | None = None


#: The final state: a match was found, and the rest of the text does not matter.
_MATCHED = _State((), "")


class Pattern(CompiledPattern[Never]):
    """
    A compiled pattern.

    @param allowance: limits the work, and may be shared with other patterns.
    @param size_max: the maximum number of instructions.
    @ivar kept: the size of the cache, in transitions.
    @raise BadRegexp: the pattern is not valid in Go, or too large.
    """

    def __init__(self, pattern: str, allowance: Allowance, size_max: int = PROGRAM_MAX) -> None:
        self._states: dict[tuple[tuple[int, ...], str], _State] = {}
        if len(pattern) > PATTERN_MAX:
            raise BadRegexp("expression too large", pattern)
        super().__init__(pattern, size_max)
        self._allowance = allowance
        self._start = self._compile_tree(parse(pattern))
        self.forget()

    @property
    def size(self) -> int:
        """The number of instructions."""
        return len(self._tests)

    def search(self, text: str) -> bool:
        """
        Return whether there is a match anywhere in the text.

        @raise TooCostly: the search takes too long.
        """
        state = self._first
        for letter in text:
            next_state = state.steps.get(letter)
            if next_state is None:
                next_state = self._step(state, letter)
            if next_state is _MATCHED:
                return True
            state = next_state
        if state.at_end is None:
            state.at_end = self._follow(state, "") is None
        return state.at_end

    def forget(self) -> None:
        """Clear the cached states."""
        self._drop_states()
        self.kept = 0
        self._first = _State((self._start,), "")

    def __del__(self) -> None:
        self._drop_states()

    # ---- states ----

    def _drop_states(self) -> None:
        """Remove the states and their cycles, which an agent would not free once they are frozen."""
        while self._states:
            self._states.popitem()[1].steps.clear()

    def _step(self, state: _State, letter: str) -> _State:
        """Make and cache the state after a character."""
        if self.kept >= TRANSITIONS_MAX:
            self.forget()
        instructions = self._follow(state, letter)
        if instructions is None:
            next_state = _MATCHED
        else:
            instructions.add(self._start)  # a match may start anywhere
            key = tuple(sorted(instructions)), _kind(letter)
            cached_state = self._states.get(key)
            if cached_state is None:
                cached_state = self._states[key] = _State(*key)
                self.kept += len(instructions) // _PLACES_A_STEP
            next_state = cached_state
        state.steps[letter] = next_state
        self.kept += 1
        return next_state

    def _follow(self, state: _State, letter: str) -> set[int] | None:
        """
        Return the instructions after C{letter}, or None if there is a match before it.

        @param letter: the next character; empty at the end of the text.
        """
        if self._allowance.spent > self._allowance.limit:
            raise TooCostly()
        tests, successors = self._tests, self._next
        seen = set(state.places)
        stack = list(seen)
        reached: set[int] = set()
        has_letter: dict[int, bool] = {}  # a repetition has the same class in many instructions
        while stack:
            instruction = stack.pop()
            test = tests[instruction]
            if isinstance(test, Chars):
                if letter and id(test) not in has_letter:
                    has_letter[id(test)] = test.has(letter)
                    self._allowance.spent += 5 * len(test.members[1:])
                if letter and has_letter[id(test)]:
                    reached.update(successors[instruction])
                continue
            if test is None:
                if not successors[instruction]:
                    return None
            elif not anchor_matches(test.kind, state.before, letter):
                continue
            for target in successors[instruction]:
                if target not in seen:
                    seen.add(target)
                    stack.append(target)
        self._allowance.spent += len(seen)
        return reached


def _kind(letter: str) -> str:
    """Return a character of the same class, for anchors: newline, word character or other."""
    return "\n" if letter == "\n" else "a" if _is_word(letter) else " "


def _is_word(letter: str) -> bool:
    return letter == "_" or (letter.isascii() and letter.isalnum())


def anchor_matches(kind: str, before: str, letter: str) -> bool:
    """
    Return whether an anchor matches between two characters, which are empty at the start and the end of the text.
    """
    if kind == "^":
        return not before
    if kind == "$":
        return not letter
    if kind == "<":
        return before in ("", "\n")
    if kind == ">":
        return letter in ("", "\n")
    return (_is_word(before) is not _is_word(letter)) is (kind == "b")

"""
Go's regular expressions: the groups of the first match.

This is the leftmost match, and of those the one that a backtracking matcher finds first, as in Perl. This matcher
backtracks, but never runs the same instruction twice at the same position. So its time is at most proportional to the
pattern's length times the text's length. The number of steps has a limit, since any client may send the text.

Source: Cox, Regular Expression Matching in the Wild (2010), on RE2's bit-state matcher.
"""

from __future__ import annotations

from txconsul.language.recursion import Recursive, tree_height
from txconsul.language.regexp.matching import TooCostly, anchor_matches
from txconsul.language.regexp.program import PROGRAM_MAX, CompiledPattern
from txconsul.language.regexp.syntax import Alternate, CaptureGroup, Chars, Node, Repeat, children, parse

#: Maximum number of instructions for one text: about 50 ms of CPU time. The names that templates match have some tens
#: of characters.
STEPS_MAX = 50_000
#: The instructions that Go allows: 128 MiB of 40 bytes each.
_GO_PROGRAM_MAX = (128 << 20) // 40


class _Save:
    """An instruction: a group starts or ends here."""

    __slots__ = ("slot",)

    def __init__(self, slot: int) -> None:
        self.slot = slot


class GroupPattern(CompiledPattern[_Save]):
    """
    A compiled pattern.

    @ivar groups: the number of groups, without the whole match.
    @ivar height: the number of levels of its syntax tree.
    @raise BadRegexp: the pattern is not valid in Go, or too large.
    """

    def __init__(self, pattern: str, *, is_stored: bool = False) -> None:
        """
        Compile a pattern.

        @param is_stored: the pattern is committed, so only Go's limits apply.
        """
        super().__init__(pattern, _GO_PROGRAM_MAX if is_stored else PROGRAM_MAX)
        self.groups = 0
        tree = parse(pattern, depth_max=len(pattern)) if is_stored else parse(pattern)
        self._start = self._compile_tree(tree)
        self.height = tree_height(tree, children)
        # a step must be quick for a class of any size; a repetition has the same class in many instructions
        classes = {id(test): test for test in self._tests if isinstance(test, Chars)}
        merged = {key: test.merged() for key, test in classes.items()}
        self._tests = [merged.get(id(test), test) for test in self._tests]

    def match(self, text: str) -> list[str]:
        """
        Return the text of the first match and of each group. A group that did not take part is empty.

        @return: an empty list if there is no match.
        @raise TooCostly: the search takes too long.
        """
        places = self._search(text)
        if places is None:
            return []
        return [text[start:end] if start >= 0 else "" for start, end in zip(places[::2], places[1::2], strict=True)]

    # ---- compiling, from the end to the start ----

    def _compile_group(self, node: CaptureGroup, after: int) -> Recursive[int]:
        self.groups = max(self.groups, node.number)
        end = self._emit(_Save(2 * node.number + 1), after)
        return self._emit(_Save(2 * node.number), (yield self._compile(node.part, end)))

    def _compile_repeat(self, node: Repeat, after: int) -> Recursive[int]:
        required_copies = node.least
        if node.most < 0:
            # a part that can match the empty string is repeated as (x+)?, so that it is tried once even if it consumes
            # nothing
            if required_copies == 0 and not (yield _may_be_empty(node.part)):
                loop = self._emit(None)
                self._next[loop] = _by_preference(node.lazy, (yield self._compile(node.part, loop)), after)
                return loop
            loop = self._emit(None)
            entry: int = yield self._compile(node.part, loop)
            self._next[loop] = _by_preference(node.lazy, entry, after)
            if required_copies == 0:
                return self._emit(None, *_by_preference(node.lazy, entry, after))
            required_copies -= 1
        else:
            entry = after
            for _ in range(node.most - required_copies):
                entry = self._emit(None, *_by_preference(node.lazy, (yield self._compile(node.part, entry)), after))
        for _ in range(required_copies):
            entry = yield self._compile(node.part, entry)
        return entry

    # ---- matching ----

    def _search(self, text: str) -> list[int] | None:
        """Return the start and end positions of the match and its groups, -1 for a group that did not take part."""
        visited: set[tuple[int, int]] = set()
        group_bounds = [-1] * (2 * self.groups + 2)  # an attempt that fails restores them
        for start in range(len(text) + 1):
            end = self._match(text, start, group_bounds, visited)
            if end >= 0:
                group_bounds[:2] = start, end
                return group_bounds
        return None

    def _match(self, text: str, start: int, places: list[int], seen: set[tuple[int, int]]) -> int:
        """Return the end of a match that starts here, or -1."""
        tests, successors, text_length = self._tests, self._next, len(text)
        # the stack of what is still to be tried: alternative instructions, the number of the next one and a position;
        # or no instructions, a slot and its earlier value
        stack: list[tuple[tuple[int, ...], int, int]] = [((self._start,), 0, start)]
        while stack:
            alternatives, number, at = stack.pop()
            if not alternatives:
                places[number] = at
                continue
            if number + 1 < len(alternatives):
                stack.append((alternatives, number + 1, at))
            instruction = alternatives[number]
            step = instruction, at
            if step in seen:
                continue
            if len(seen) >= STEPS_MAX:
                raise TooCostly()
            seen.add(step)
            test = tests[instruction]
            if test is None:
                if not successors[instruction]:
                    return at
            elif isinstance(test, Chars):
                if at == text_length or not test.has(text[at]):
                    continue
                at += 1
            elif isinstance(test, _Save):
                stack.append(((), test.slot, places[test.slot]))
                places[test.slot] = at
            elif not anchor_matches(test.kind, text[at - 1] if at else "", text[at] if at < text_length else ""):
                continue
            stack.append((successors[instruction], 0, at))
        return -1


def _by_preference(lazy: bool, more: int, enough: int) -> tuple[int, int]:
    return (enough, more) if lazy else (more, enough)


def _may_be_empty(node: Node) -> Recursive[bool]:
    if isinstance(node, Chars):
        return False
    if isinstance(node, Repeat) and node.least == 0:
        return True
    one_is_enough = isinstance(node, Alternate)
    for part in children(node):
        if bool((yield _may_be_empty(part))) == one_is_enough:
            return one_is_enough
    return not one_is_enough

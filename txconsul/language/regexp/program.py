"""
Compile a pattern to a program: instructions for a matcher, made from the end of the pattern to its start.

Subclasses compile repetitions and groups in their own way. Source: Cox, Regular Expression Matching: the Virtual
Machine Approach (2009).
"""

from __future__ import annotations

from txconsul.language.recursion import Recursive, run_recursive
from txconsul.language.regexp.syntax import Alternate, Anchor, BadRegexp, CaptureGroup, Chars, Concat, Node, Repeat

#: Instructions of a pattern. C{a{1000}} has a thousand. RE2 allows three million, which is too slow in Python.
PROGRAM_MAX = 4000
#: Nodes that are compiled for each allowed instruction. Empty groups have no instruction, but can be repeated.
_NODES_PER_INSTRUCTION = 4
#: Levels of a syntax tree: Go's limit.
_HEIGHT_MAX = 1000


class CompiledPattern[T]:
    """
    The common base of compiled patterns. C{T} is the type of a subclass's additional instructions.

    @raise BadRegexp: (from compiling) the pattern has too many instructions or levels.
    """

    def __init__(self, pattern: str, size_max: int = PROGRAM_MAX) -> None:
        self._pattern = pattern
        self._nodes_left = _NODES_PER_INSTRUCTION * size_max
        self._size_max = size_max
        self._depth = 0
        #: What each instruction tests: a character, an anchor, or (None) nothing.
        self._tests: list[Chars | Anchor | T | None] = []
        #: The next instructions; none means a match. The preferred one is first.
        self._next: list[tuple[int, ...]] = []

    def _emit(self, test: Chars | Anchor | T | None, *following: int) -> int:
        if len(self._tests) >= self._size_max:
            raise BadRegexp("expression too large", self._pattern)
        self._tests.append(test)
        self._next.append(following)
        return len(self._tests) - 1

    def _compile_tree(self, tree: Node) -> int:
        """Compile the whole pattern, and return its first instruction."""
        return run_recursive(self._compile(tree, self._emit(None)))

    def _compile(self, node: Node, after: int) -> Recursive[int]:
        """Compile C{node}, with C{after} as the next instruction. Return the first instruction."""
        if isinstance(node, (Chars, Anchor)):
            return self._emit(node, after)
        self._nodes_left -= 1
        if self._nodes_left < 0:
            raise BadRegexp("expression too large", self._pattern)
        self._depth += 1
        if self._depth >= _HEIGHT_MAX:
            raise BadRegexp("expression nests too deeply", self._pattern)
        entry = after
        if isinstance(node, Concat):
            for part in reversed(node.parts):
                entry = yield self._compile(part, entry)
        elif isinstance(node, Alternate):
            starts: dict[int, None] = {}  # all empty alternatives have the same start, which is tried once
            for part in node.parts:
                starts[(yield self._compile(part, after))] = None
            entry = self._emit(None, *starts)
        elif isinstance(node, CaptureGroup):
            entry = yield from self._compile_group(node, after)
        else:
            entry = yield from self._compile_repeat(node, after)
        self._depth -= 1
        return entry

    def _compile_group(self, node: CaptureGroup, after: int) -> Recursive[int]:
        """Compile a group as its content, without a capture."""
        first: int = yield self._compile(node.part, after)
        return first

    def _compile_repeat(self, node: Repeat, after: int) -> Recursive[int]:
        """Compile a repetition. Greediness does not matter to a matcher that follows all alternatives at once."""
        if node.most < 0:
            loop = self._emit(None, after)
            self._next[loop] = ((yield self._compile(node.part, loop)), after)
            entry = loop
        else:
            entry = after
            for _ in range(node.most - node.least):
                entry = self._emit(None, (yield self._compile(node.part, entry)), after)
        for _ in range(node.least):
            entry = yield self._compile(node.part, entry)
        return entry

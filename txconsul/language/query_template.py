"""
Compile and fill in templates of prepared queries. C{web-${match(1)}} and a name give the service name that the query
looks up.

A template can use C{name.full} (the looked up name), C{name.prefix} (the query's name), C{name.suffix} (the rest),
C{agent.segment} (the network segment of the agent that received the request) and C{match(N)} (the text of group N of
the query's regular expression; empty if there is none). Values are strings, 64-bit integers, floating point numbers and
booleans. They are converted where HIL does so.

Types and names are checked once, when a template is compiled. The errors are those that HIL reports at first use.

Source: the documentation of HIL; Consul's documentation of prepared query templates.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import inf, isfinite, nan
from operator import attrgetter, eq, ge, gt, le, lt, ne
from typing import Any, NamedTuple

from txconsul.errors import InvalidRequest
from txconsul.language.go.strconv import NumError, format_float, parse_bool, parse_float, parse_int
from txconsul.language.query_template_syntax import (
    BinaryOperation,
    Choice,
    FunctionCall,
    JoinedParts,
    Literal,
    Node,
    Subscript,
    TextPosition,
    Variable,
    parse,
)
from txconsul.language.recursion import tree_height


class BadEvaluation(InvalidRequest):
    """The template uses an unknown name, or a value of the wrong type."""


class TemplateValues(NamedTuple):
    """
    The values for a template.

    @ivar full: the looked up name; C{prefix}: the query's name; C{suffix}: the rest.
    @ivar segment: the network segment of the agent that received the request.
    @ivar matches: the whole match of the regular expression, and its groups; empty if it did not match.
    """

    full: str = ""
    prefix: str = ""
    suffix: str = ""
    segment: str = ""
    matches: Sequence[str] = ()


_Evaluate = Callable[[TemplateValues], Any]

_VARIABLES: dict[str, _Evaluate] = {
    "name.full": attrgetter("full"),
    "name.prefix": attrgetter("prefix"),
    "name.suffix": attrgetter("suffix"),
    "agent.segment": attrgetter("segment"),
}
_FUNCTION = "match"


class CompiledTemplate:
    """
    A compiled template.

    @raise BadQueryTemplate: the text has a syntax error.
    """

    def __init__(self, text: str, *, is_stored: bool = False) -> None:
        """
        Parse a template.

        @param is_stored: the text is committed, so it may have any depth.
        """
        self._tree = parse(text, len(text)) if is_stored else parse(text)
        self._program: list[_Instruction] = []
        #: A template without expressions always gives its own text.
        self._fixed = str(self._tree.value) if isinstance(self._tree, Literal) else None

    @property
    def height(self) -> int:
        """The number of levels of its syntax tree."""
        return 1 if self._fixed is not None else tree_height(self._tree, _children)

    def render(self, scope: TemplateValues) -> str:
        """
        Fill in the template.

        @raise BadEvaluation: it uses an unknown name, or a value does not fit.
        """
        if self._fixed is not None:
            return self._fixed
        if not self._program:
            nodes = _operands_first(self._tree)
            for node in nodes:
                _validate_name(node)
            self._program = _compile(nodes)
        return _run(self._program, scope)


def interpolate(text: str, variables: Mapping[str, str]) -> str:
    """
    Fill in a template with other variables, and without functions.

    @raise BadQueryTemplate: the text has a syntax error.
    @raise BadEvaluation: it uses an unknown name, or a value does not fit.

    >>> interpolate("ops-${value.env}", {"value.env": "prod"})
    'ops-prod'
    """
    if "${" not in text:
        return text
    nodes = [_bind_variable(node, variables) for node in _operands_first(parse(text))]
    return _run(_compile(nodes), TemplateValues())


def _bind_variable(node: Node, variables: Mapping[str, str]) -> Node:
    """Replace a variable by its value, and return any other node as it is."""
    if isinstance(node, Variable):
        if node.name not in variables:
            raise BadEvaluation(f"{node.position}: unknown variable accessed: {node.name}")
        return Literal(variables[node.name], node.position)
    if isinstance(node, FunctionCall):
        raise BadEvaluation(f"{node.position}: unknown function called: {node.name}")
    return node


# ---- names ----


def _validate_name(node: Node) -> None:
    if isinstance(node, Variable) and node.name not in _VARIABLES:
        raise BadEvaluation(f"{node.position}: unknown variable accessed: {node.name}")
    if isinstance(node, FunctionCall):
        if node.name != _FUNCTION:
            raise BadEvaluation(f"{node.position}: unknown function called: {node.name}")
        if len(node.arguments) != 1:
            raise BadEvaluation(f"{node.position}: {node.name}: expected 1 arguments, got {len(node.arguments)}")


def _operands_first(tree: Node) -> list[Node]:
    """Return the nodes in the order of their evaluation: from left to right, and each after its operands."""
    nodes, unvisited = [], [tree]
    while unvisited:
        nodes.append(unvisited.pop())
        unvisited += _children(nodes[-1])
    return nodes[::-1]


def _children(node: Node) -> tuple[Node, ...]:
    if isinstance(node, BinaryOperation):
        return node.left, node.right
    if isinstance(node, Choice):
        return node.condition, node.yes, node.no
    if isinstance(node, Subscript):
        return node.target, node.key
    if isinstance(node, JoinedParts):
        return node.parts
    return node.arguments if isinstance(node, FunctionCall) else ()


# ---- types ----

_NAMES: dict[type, str] = {str: "TypeString", int: "TypeInt", float: "TypeFloat", bool: "TypeBool"}
_PRINTED: dict[type, str] = {str: "type string", int: "type int", float: "type float", bool: "type bool"}


class _Instruction:
    """
    Replaces the operands of one node on a stack of values by its result.

    @ivar type: the type of the result, before its conversion.
    @ivar evaluate: C{(scope, *operands) -> result}.
    """

    __slots__ = ("conversion", "evaluate", "operand_count", "type")

    def __init__(self, type_: type, operand_count: int, evaluate: Callable[..., object]) -> None:
        self.type = type_
        self.operand_count = operand_count
        self.evaluate = evaluate
        self.conversion: Callable[[Any], object] | None = None

    def convert_to(self, target: type) -> bool:
        """Have the result converted to a type, and return whether HIL allows that."""
        self.conversion = _CONVERSIONS.get((self.type, target))
        return self.type is target or self.conversion is not None


def _run(program: list[_Instruction], scope: TemplateValues) -> str:
    """Evaluate a program. As in HIL, both sides of a choice or a logical operator are evaluated, and may fail."""
    stack: list[object] = []
    for instruction in program:
        operands_start = len(stack) - instruction.operand_count
        result = instruction.evaluate(scope, *stack[operands_start:])
        stack[operands_start:] = [result if instruction.conversion is None else instruction.conversion(result)]
    return str(stack[0])


def _error_at(position: TextPosition, what: str) -> BadEvaluation:
    return BadEvaluation(f"at column {position.column}, line {position.line}: {what}")


def _with_hil_errors(name: str, read: Callable[[str], object]) -> Callable[[str], object]:
    def convert(text: str) -> object:
        try:
            return read(text)
        except NumError as error:
            raise BadEvaluation(f"__builtin_{name}: {error}") from None

    return convert


def _truncate(value: float) -> int:
    """Return the integer part. A value out of range becomes the lowest number, as on common processors."""
    return int(value) if isfinite(value) and -_INT_END <= value < _INT_END else -_INT_END


_INT_END = 2**63
_CONVERSIONS: dict[tuple[type, type], Callable[[Any], object]] = {
    (float, int): _truncate,
    (float, str): format_float,
    (int, float): float,
    (int, str): str,
    (str, int): _with_hil_errors("StringToInt", parse_int),
    (str, float): _with_hil_errors("StringToFloat", parse_float),
    (str, bool): _with_hil_errors("StringToBool", parse_bool),
    (bool, str): lambda value: "true" if value else "false",
}


def _compile(nodes: list[Node]) -> list[_Instruction]:
    """
    Compile nodes that are in the order of their evaluation.

    @raise BadEvaluation: a value does not fit.
    """
    program: list[_Instruction] = []
    stack: list[_Instruction] = []
    for node in nodes:
        operands_start = len(stack) - len(_children(node))
        program.append(_compile_node(node, stack[operands_start:]))
        stack[operands_start:] = program[-1:]
    return program


def _compile_node(node: Node, operands: list[_Instruction]) -> _Instruction:
    if isinstance(node, Literal):
        value = node.value
        return _Instruction(type(value), 0, lambda scope: value)
    if isinstance(node, Variable):
        return _Instruction(str, 0, _VARIABLES[node.name])
    if isinstance(node, Subscript):
        raise _error_at(node.position, "invalid index operation into non-indexable type: TypeString")
    if isinstance(node, FunctionCall):
        return _compile_call(node, *operands)
    if isinstance(node, Choice):
        return _compile_choice(node, *operands)
    if isinstance(node, BinaryOperation):
        return _compile_operation(node, operands)
    for part in operands:
        part.convert_to(str)  # this is allowed for all types
    return _Instruction(str, len(operands), lambda scope, *parts: "".join(parts))


def _compile_call(node: FunctionCall, number: _Instruction) -> _Instruction:
    if not number.convert_to(int):
        raise _error_at(node.position, f"{node.name}: argument 1 should be type int, got {_PRINTED[number.type]}")
    return _Instruction(str, 1, lambda scope, place: scope.matches[place] if 0 <= place < len(scope.matches) else "")


def _compile_choice(node: Choice, condition: _Instruction, yes: _Instruction, no: _Instruction) -> _Instruction:
    if not condition.convert_to(bool):
        raise _error_at(node.position, f"condition must be type bool, not {_PRINTED[condition.type]}")
    # a string is converted to the type of the other side, otherwise the first side decides
    target = no.type if yes.type is str else yes.type
    if not (yes.convert_to(target) and no.convert_to(target)):
        both = f"{_PRINTED[yes.type]} and {_PRINTED[no.type]}"
        raise _error_at(node.position, f"true and false expression types must match; have {both}")
    return _Instruction(target, 3, lambda scope, chosen, first, other: first if chosen else other)


def _compile_operation(node: BinaryOperation, sides: list[_Instruction]) -> _Instruction:
    if node.operator in ("&&", "||"):
        for side in sides:
            if not side.convert_to(bool):
                raise _error_at(node.position, f"logical operators require boolean operands, not {_NAMES[side.type]}")
        return _compile_binary(bool, _LOGICAL[node.operator])
    has_float = float in (sides[0].type, sides[1].type)
    target: type = sides[0].type if node.operator in ("==", "!=") else float if has_float else int
    for number, side in enumerate(sides, 1):
        if not side.convert_to(target):
            raise _error_at(node.position, f"operand {number} should be {_NAMES[target]}, got {_NAMES[side.type]}")
    if node.operator in _COMPARISONS:
        return _compile_binary(bool, _COMPARISONS[node.operator])
    if has_float and node.operator == "%":
        raise _error_at(node.position, "modulo cannot be used with floats")
    return _compile_binary(target, (_FLOAT_OPERATORS if has_float else _INTEGER_OPERATORS)[node.operator])


def _compile_binary[T](result: type, apply: Callable[[T, T], object]) -> _Instruction:
    return _Instruction(result, 2, lambda scope, left, right: apply(left, right))


# ---- arithmetic ----


def _wrap_int64(value: int) -> int:
    """Reduce the number to 64 bits."""
    return (value + _INT_END) % (2 * _INT_END) - _INT_END


def _divide(left: int, right: int) -> tuple[int, int]:
    """Return quotient and remainder. The quotient is rounded towards zero."""
    if right == 0:
        raise BadEvaluation("__builtin_IntMath: divide by zero")
    quotient = abs(left) // abs(right)
    if (left < 0) is not (right < 0):
        quotient = -quotient
    return quotient, left - quotient * right


def _divide_floats(left: float, right: float) -> float:
    if right:
        return left / right
    if left != left or not left:
        return nan
    return inf if (left > 0) is (str(right)[0] != "-") else -inf


_LOGICAL: dict[str, Callable[[bool, bool], bool]] = {"&&": lambda a, b: a and b, "||": lambda a, b: a or b}
_COMPARISONS: dict[str, Callable[[Any, Any], object]] = {"==": eq, "!=": ne, "<": lt, "<=": le, ">": gt, ">=": ge}
_INTEGER_OPERATORS: dict[str, Callable[[int, int], int]] = {
    "+": lambda a, b: _wrap_int64(a + b),
    "-": lambda a, b: _wrap_int64(a - b),
    "*": lambda a, b: _wrap_int64(a * b),
    "/": lambda a, b: _wrap_int64(_divide(a, b)[0]),
    "%": lambda a, b: _divide(a, b)[1],
}
_FLOAT_OPERATORS: dict[str, Callable[[float, float], float]] = {
    "+": lambda a, b: a + b,
    "-": lambda a, b: a - b,
    "*": lambda a, b: a * b,
    "/": _divide_floats,
}

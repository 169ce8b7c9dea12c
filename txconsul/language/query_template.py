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
from typing import Any, NamedTuple, TypeVar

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


T = TypeVar("T")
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

    def __init__(self, text: str) -> None:
        self._tree = parse(text)
        self._evaluate: _Evaluate | None = None
        #: A template without expressions always gives its own text.
        self._fixed = str(self._tree.value) if isinstance(self._tree, Literal) else None

    def render(self, scope: TemplateValues) -> str:
        """
        Fill in the template.

        @raise BadEvaluation: it uses an unknown name, or a value does not fit.
        """
        if self._fixed is not None:
            return self._fixed
        if self._evaluate is None:
            _validate_names(self._tree)
            self._evaluate = _compile(self._tree).evaluate
        return str(self._evaluate(scope))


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
    return str(_compile(_bind_variables(parse(text), variables)).evaluate(TemplateValues()))


def _bind_variables(node: Node, variables: Mapping[str, str]) -> Node:
    """Return the tree with variables replaced by their values."""
    if isinstance(node, Variable):
        if node.name not in variables:
            raise BadEvaluation(f"{node.position}: unknown variable accessed: {node.name}")
        return Literal(variables[node.name], node.position)
    if isinstance(node, FunctionCall):
        raise BadEvaluation(f"{node.position}: unknown function called: {node.name}")
    if isinstance(node, BinaryOperation):
        return node._replace(left=_bind_variables(node.left, variables), right=_bind_variables(node.right, variables))
    if isinstance(node, Choice):
        condition, yes, no = [_bind_variables(part, variables) for part in (node.condition, node.yes, node.no)]
        return Choice(condition, yes, no, node.position)
    if isinstance(node, JoinedParts):
        return node._replace(parts=tuple([_bind_variables(part, variables) for part in node.parts]))
    return node


# ---- names ----


def _validate_names(node: Node) -> None:
    for inner in _children(node):
        _validate_names(inner)
    if isinstance(node, Variable) and node.name not in _VARIABLES:
        raise BadEvaluation(f"{node.position}: unknown variable accessed: {node.name}")
    if isinstance(node, FunctionCall):
        if node.name != _FUNCTION:
            raise BadEvaluation(f"{node.position}: unknown function called: {node.name}")
        if len(node.arguments) != 1:
            raise BadEvaluation(f"{node.position}: {node.name}: expected 1 arguments, got {len(node.arguments)}")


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


class _Typed(NamedTuple):
    """An expression and the type of its result."""

    type: type
    evaluate: _Evaluate


def _error_at(position: TextPosition, what: str) -> BadEvaluation:
    return BadEvaluation(f"at column {position.column}, line {position.line}: {what}")


def _convert(expression: _Typed, target: type) -> _Typed | None:
    """Convert the expression to another type; None if HIL has no such conversion."""
    if expression.type is target:
        return expression
    convert = _CONVERSIONS.get((expression.type, target))
    if convert is None:
        return None
    inner = expression.evaluate
    return _Typed(target, lambda scope: convert(inner(scope)))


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


def _compile(node: Node) -> _Typed:
    """@raise BadEvaluation: a value does not fit."""
    if isinstance(node, Literal):
        value = node.value
        return _Typed(type(value), lambda scope: value)
    if isinstance(node, Variable):
        return _Typed(str, _VARIABLES[node.name])
    if isinstance(node, Subscript):
        _compile(node.key)
        raise _error_at(node.position, "invalid index operation into non-indexable type: TypeString")
    if isinstance(node, FunctionCall):
        return _compile_call(node)
    if isinstance(node, Choice):
        return _compile_choice(node)
    if isinstance(node, BinaryOperation):
        return _compile_operation(node)
    parts = [_convert(_compile(part), str) for part in node.parts]  # all types are converted to strings
    evaluates = [part.evaluate for part in parts if part is not None]
    return _Typed(str, lambda scope: "".join([evaluate(scope) for evaluate in evaluates]))


def _compile_call(node: FunctionCall) -> _Typed:
    expression = _compile(node.arguments[0])
    number = _convert(expression, int)
    if number is None:
        raise _error_at(node.position, f"{node.name}: argument 1 should be type int, got {_PRINTED[expression.type]}")
    evaluate = number.evaluate

    def match(scope: TemplateValues) -> str:
        place = evaluate(scope)
        return scope.matches[place] if 0 <= place < len(scope.matches) else ""

    return _Typed(str, match)


def _compile_choice(node: Choice) -> _Typed:
    expression, yes, no = _compile(node.condition), _compile(node.yes), _compile(node.no)
    condition = _convert(expression, bool)
    if condition is None:
        raise _error_at(node.position, f"condition must be type bool, not {_PRINTED[expression.type]}")
    # a string is converted to the type of the other side, otherwise the first side decides
    target = no.type if yes.type is str else yes.type
    first, second = _convert(yes, target), _convert(no, target)
    if first is None or second is None:
        both = f"{_PRINTED[yes.type]} and {_PRINTED[no.type]}"
        raise _error_at(node.position, f"true and false expression types must match; have {both}")
    test, left, right = condition.evaluate, first.evaluate, second.evaluate

    def choose(scope: TemplateValues) -> object:
        chosen, first, other = test(scope), left(scope), right(scope)  # both are evaluated, and may fail
        return first if chosen else other

    return _Typed(target, choose)


def _compile_operation(node: BinaryOperation) -> _Typed:
    sides = (_compile(node.left), _compile(node.right))
    if node.operator in ("&&", "||"):
        operands = []
        for side in sides:
            operand = _convert(side, bool)
            if operand is None:
                raise _error_at(node.position, f"logical operators require boolean operands, not {_NAMES[side.type]}")
            operands.append(operand)
        return _compile_binary(bool, _LOGICAL[node.operator], operands)
    has_float = float in (sides[0].type, sides[1].type)
    if node.operator in ("==", "!="):
        return _compile_binary(bool, _COMPARISONS[node.operator], _convert_operands(node, sides, sides[0].type))
    target: type = float if has_float else int
    operands = _convert_operands(node, sides, target)
    if node.operator in _COMPARISONS:
        return _compile_binary(bool, _COMPARISONS[node.operator], operands)
    if has_float and node.operator == "%":
        raise _error_at(node.position, "modulo cannot be used with floats")
    return _compile_binary(target, (_FLOAT_OPERATORS if has_float else _INTEGER_OPERATORS)[node.operator], operands)


def _convert_operands(node: BinaryOperation, sides: tuple[_Typed, _Typed], target: type) -> list[_Typed]:
    operands = []
    for number, side in enumerate(sides, 1):
        operand = _convert(side, target)
        if operand is None:
            raise _error_at(node.position, f"operand {number} should be {_NAMES[target]}, got {_NAMES[side.type]}")
        operands.append(operand)
    return operands


def _compile_binary(result: type, apply: Callable[[T, T], object], operands: list[_Typed]) -> _Typed:
    left, right = operands[0].evaluate, operands[1].evaluate
    return _Typed(result, lambda scope: apply(left(scope), right(scope)))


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

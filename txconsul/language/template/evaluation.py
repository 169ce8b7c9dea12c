"""
Go's text templates: text with actions in double braces.

Actions are pipelines, C{if}, C{with}, C{range}, C{break}, C{continue}, variables and comments. Braces with a dash
remove the adjacent white space. The caller provides functions, in addition to Go's own for comparisons, logic and
strings. C{define}, C{template} and C{block} are not supported, and raise an error.

Source: the documentation of Go's package text/template.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

from txconsul.language.go.quote import unquote
from txconsul.language.nesting import DEPTH_MAX
from txconsul.language.template.functions import BUILTINS, BadTemplate, is_true
from txconsul.language.template.scanner import KEYWORDS, ActionReader, Word


class Caller(NamedTuple):
    """
    The functions and types that the caller provides, in addition to strings, numbers and booleans.

    @ivar functions: by name. They raise L{BadTemplate}.
    @ivar field: returns the field C{.NAME} of a value, or the result of its method of this name with the given
        arguments.
    @ivar show: formats a value as text.
    """

    functions: Mapping[str, Callable[..., object]]
    field: Callable[[object, str, list[object]], object]
    show: Callable[[object], str]


class _Scope:
    """@ivar variables: names and values, the innermost scope last."""

    __slots__ = ("caller", "dot", "out", "variables")

    def __init__(self, caller: Caller, dot: object) -> None:
        self.caller = caller
        self.dot = dot
        self.out: list[str] = []
        self.variables: list[list[object]] = [["$", dot]]

    def variable(self, name: str) -> list[object]:
        """Return the name and value of a variable. The parser checked that it exists."""
        return next(variable for variable in reversed(self.variables) if variable[0] == name)

    def bind(self, names: list[str], declared: bool, values: list[object]) -> None:
        """Assign values to variables, or create them if they are C{declared} here."""
        for name, value in zip(names, values, strict=False):
            if declared:
                self.variables.append([name, value])
            else:
                self.variable(name)[1] = value


_Value = Callable[[_Scope], object]
_Run = Callable[[_Scope], None]


class _Break(Exception):
    """Leave the innermost C{range}."""


class _Continue(Exception):
    """Continue with the next element of C{range}."""


def render(text: str, caller: Caller, dot: object) -> str:
    """
    Fill in a template.

    @param dot: the value of C{.}.
    @raise BadTemplate: the template is invalid. The message gives the cause.
    """
    run = _Parser(text, caller.functions).parse_template()
    scope = _Scope(caller, dot)
    try:
        run(scope)
    except RecursionError:
        raise BadTemplate("a pipeline has too many stages") from None
    except ValueError as error:
        raise BadTemplate(str(error)) from None
    return "".join(scope.out)


class _Parser:
    """Compile a template to functions."""

    def __init__(self, text: str, functions: Mapping[str, Callable[..., object]]) -> None:
        self._reader = ActionReader(text)
        self._functions = functions
        self._words: list[Word] = []
        self._names = ["$"]
        self._depth = 0
        self._loops = 0

    def parse_template(self) -> _Run:
        run, end = self._block()
        if end != "":
            raise BadTemplate(f"unexpected {{{{{end}}}}}")
        return run

    def _block(self) -> tuple[_Run, str]:
        """Compile everything up to C{end}, C{else} or the end of the text."""
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise BadTemplate(f"more than {DEPTH_MAX} actions in each other")
        steps: list[_Run] = []
        outer_name_count = len(self._names)
        while True:
            steps.append(self._plain_text())
            if not self._words:
                end_keyword = ""
                break
            word = self._words[0].text if self._words[0].kind == "name" else ""
            if word in ("end", "else"):
                self._words.pop(0)
                end_keyword = word
                break
            steps.append(self._compile_action(word))
        del self._names[outer_name_count:]
        self._depth -= 1

        def run(scope: _Scope) -> None:
            for step in steps:
                step(scope)

        return run, end_keyword

    def _plain_text(self) -> _Run:
        """Compile the text before the next action, and read the words of that action."""
        text, self._words = self._reader.next()
        return lambda scope: scope.out.append(text)

    # ---- actions ----

    def _compile_action(self, word: str) -> _Run:
        if word in ("if", "with", "range"):
            self._words.pop(0)
            return self._compile_range() if word == "range" else self._choice(word)
        if word in ("break", "continue"):
            self._words.pop(0)
            self._expect_closing(word)
            if not self._loops:
                raise BadTemplate(f"{{{{{word}}}}} outside {{{{range}}}}")
            return _compile_jump(_Break if word == "break" else _Continue)
        if word in KEYWORDS:
            raise BadTemplate(f"{{{{{word}}}}} cannot be used here")
        names, declared, value = self._declaration()
        self._expect_closing("action")
        if not names:
            return lambda scope: scope.out.append(scope.caller.show(value(scope)))
        return lambda scope: scope.bind(names, declared, [value(scope)])

    def _choice(self, word: str) -> _Run:
        """Compile C{if} or C{with}."""
        outer_name_count = len(self._names)
        names, declared, pipeline = self._declaration()
        self._expect_closing(word)
        body, end = self._block()
        else_branch = self._else(end, word)
        del self._names[outer_name_count:]

        def run(scope: _Scope) -> None:
            outer_dot, variable_count = scope.dot, len(scope.variables)
            result = pipeline(scope)
            scope.bind(names, declared, [result])
            if is_true(result):
                if word == "with":
                    scope.dot = result
                body(scope)
            else:
                else_branch(scope)
            scope.dot = outer_dot
            del scope.variables[variable_count:]

        return run

    def _compile_range(self) -> _Run:
        outer_name_count = len(self._names)
        names, declared, pipeline = self._declaration(several=True)
        self._expect_closing("range")
        self._loops += 1
        body, end = self._block()
        self._loops -= 1
        else_branch = self._else(end, "range")
        del self._names[outer_name_count:]

        def run(scope: _Scope) -> None:
            outer_dot, variable_count = scope.dot, len(scope.variables)
            collection = pipeline(scope)
            if collection is not None and not isinstance(collection, list):
                raise BadTemplate(f"range can't iterate over {collection}")
            for at, element in enumerate(collection or ()):
                scope.dot = element
                scope.bind(names, declared, [at, element] if len(names) > 1 else [element])
                try:
                    body(scope)
                except _Continue:
                    continue
                except _Break:
                    break
                finally:
                    del scope.variables[variable_count:]
            scope.dot = outer_dot
            if not collection:
                else_branch(scope)

        return run

    def _else(self, end: str, word: str) -> _Run:
        """Compile the C{else} branch, up to the C{end} of the whole action."""
        if end == "":
            raise BadTemplate(f"{{{{{word}}}}} without {{{{end}}}}")
        if end == "end":
            self._expect_closing("end")
            return lambda scope: None
        next_word = self._words[0].text
        if next_word == word != "range":
            self._words.pop(0)
            return self._choice(next_word)
        self._expect_closing("else")
        else_branch, end = self._block()
        if end != "end":
            raise BadTemplate(f"expected {{{{end}}}} after {{{{else}}}} of {{{{{word}}}}}")
        self._expect_closing("end")
        return else_branch

    def _expect_closing(self, what: str) -> None:
        if self._words[0].kind != "closing":
            raise BadTemplate(f"unexpected {self._words[0].text!r} in {what}")

    # ---- values ----

    def _declaration(self, several: bool = False) -> tuple[list[str], bool, _Value]:
        """Parse a pipeline, and the variables that get its value: C{$x := ...}."""
        names: list[str] = []
        words = self._words
        first_words = " ".join(word.text if word.kind == "sign" else word.kind for word in words[:4])
        if several and first_words.startswith("variable , variable :="):
            names = [words[0].text, words[2].text]
        elif first_words.startswith(("variable :=", "variable =")):
            names = [words[0].text]
        declared = bool(names) and words[2 * len(names) - 1].text == ":="
        del words[: 2 * len(names)]
        value = self._compile_pipeline()
        for name in names:
            if not declared and name not in self._names:
                raise BadTemplate(f'undefined variable "{name}"')
        if declared:
            self._names += names
        return names, declared, value

    def _compile_pipeline(self) -> _Value:
        value = self._command(None)
        while self._words[0].text == "|" and self._words[0].kind == "sign":
            self._words.pop(0)
            value = self._command(value)
        return value

    def _command(self, last: _Value | None) -> _Value:
        """
        Parse one stage of a pipeline: a function or method with its arguments. The result of the previous stage is the
        last argument.
        """
        if self._words[0].kind == "closing" or self._words[0].text in ("|", ")"):
            raise BadTemplate("missing value for command")
        first = self._words[0]
        if (first.kind, first.text) == ("name", "nil"):
            raise BadTemplate("nil is not a command")
        callee = self._compile_operand()
        arguments: list[_Value] = []
        while self._words[0].kind != "closing" and self._words[0].text not in ("|", ")"):
            if self._words[0].beside:
                raise BadTemplate(f"unexpected {self._words[0].text!r} in operand")
            operand = self._compile_operand()
            arguments.append(operand(()) if isinstance(operand, _Callable) else operand)
        all_arguments = tuple(arguments) if last is None else (*arguments, last)
        if isinstance(callee, _Callable):
            return callee(all_arguments)
        if all_arguments:
            raise BadTemplate(f"can't give argument to non-function {first.text}")
        return callee

    def _compile_operand(self) -> _Value | _Callable:
        word = self._words.pop(0)
        operand: _Value | _Callable
        if word.kind == "text":
            operand = _constant(string := unquote(word.text))
            if string is None:
                raise BadTemplate(f"{word.text} is not a valid string")
        elif word.kind == "number":
            operand = _constant(_parse_number(word.text))
        elif word.kind == "variable":
            operand = self._compile_variable(word.text)
        elif word.kind == "field":
            operand = _Callable(_compile_field(word.text[1:], lambda scope: scope.dot))
        elif word.text == "(":
            operand = self._compile_parenthesis()
        elif word.text == ".":
            operand = lambda scope: scope.dot  # noqa: E731
        elif word.kind == "name":
            operand = self._resolve_name(word.text)
        else:
            raise BadTemplate(f"unexpected {word.text!r} in command")
        while self._words[0].kind == "field" and self._words[0].beside:
            holder = operand(()) if isinstance(operand, _Callable) else operand
            operand = _Callable(_compile_field(self._words.pop(0).text[1:], holder))
        return operand

    def _compile_variable(self, name: str) -> _Value:
        if name not in self._names:
            raise BadTemplate(f'undefined variable "{name}"')
        return lambda scope: scope.variable(name)[1]

    def _compile_parenthesis(self) -> _Value:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise BadTemplate(f"more than {DEPTH_MAX} parentheses in each other")
        value = self._compile_pipeline()
        if self._words.pop(0).text != ")":
            raise BadTemplate("unclosed left paren")
        self._depth -= 1
        return value

    def _resolve_name(self, name: str) -> _Value | _Callable:
        constants = {"true": True, "false": False, "nil": None}
        if name in constants:
            return _constant(constants[name])
        if name in ("and", "or"):
            return _Callable(lambda arguments: _logic(name, arguments))
        function = self._functions.get(name) or BUILTINS.get(name)
        if function is None:
            raise BadTemplate(f'function "{name}" not defined')
        return _Callable(lambda arguments: lambda scope: function(*[argument(scope) for argument in arguments]))


class _Callable:
    """A function or method, which may have arguments."""

    __slots__ = ("_bind",)

    def __init__(self, bind: Callable[[tuple[_Value, ...]], _Value]) -> None:
        self._bind = bind

    def __call__(self, arguments: tuple[_Value, ...]) -> _Value:
        return self._bind(arguments)


def _compile_jump(how: type[Exception]) -> _Run:
    def run(scope: _Scope) -> None:
        raise how

    return run


def _constant(value: object) -> _Value:
    return lambda scope: value


def _compile_field(name: str, holder: _Value) -> Callable[[tuple[_Value, ...]], _Value]:
    return lambda arguments: (
        lambda scope: scope.caller.field(holder(scope), name, [argument(scope) for argument in arguments])
    )


def _logic(name: str, arguments: tuple[_Value, ...]) -> _Value:
    """Compile C{and} or C{or}, which return the first empty or non-empty argument respectively, or else the last."""
    if not arguments:
        raise BadTemplate(f"wrong number of args for {name}: want at least 1 got 0")

    def value(scope: _Scope) -> object:
        for argument in arguments:
            result = argument(scope)
            if is_true(result) == (name == "or"):
                break
        return result

    return value


def _parse_number(text: str) -> int | float:
    try:
        return int(text, 0)
    except ValueError:
        pass
    try:
        return int(text, 8) if text.lstrip("+-").isdigit() else float(text)
    except ValueError:
        raise BadTemplate(f"bad number syntax: {text!r}") from None

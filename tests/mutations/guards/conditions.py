"""
Puts a probe around each condition that grants, refuses or filters, and around each statement that connects parts.

A probe is a call C{__probe__(place, value)}. It returns the value, or another one while a mutant is active. So the
code is compiled once for all mutants.
"""

import ast
import re
from collections import Counter
from hashlib import sha256
from typing import NamedTuple

PROBE = "__probe__"
DELETED = "deleted"
_PERMISSION = re.compile(r"authorizer\.|\b_?may(_\w+)?\(|\b_?require(_\w+)?\(|Denied|same_secret|readable|\ballowed\b")
_REFUSAL = re.compile(r"refus|reject|problem|den(y|ied)|abort|verify", re.IGNORECASE)
_DEMAND = re.compile(r"(?!_check_in$)_?(require|check|verify|refuse)(_\w+)?")  # _check_in sets a timer
_QUESTION = re.compile(r"may(_\w+)?|same_secret")
_EXITS = (ast.Raise, ast.Return, ast.Continue, ast.Break)
#: The code that connects the parts of an agent. If one of its statements is missing, each part still passes its tests.
_CONNECTING = re.compile(r"txconsul/(agent/lifecycle/|assembly/|features/\w+/feature\.py)")
_LOGGING = re.compile(r"(self\.)?_?log\.")


def digest(*texts: str) -> str:
    """Return a short name for these texts."""
    return sha256("\0".join(texts).encode()).hexdigest()[:12]


class Mutant(NamedTuple):
    """
    One wrong version of a function.

    @ivar place: names the probe. It stays the same if other code changes.
    @ivar value: what the probe returns in this mutant.
    @ivar key: names the stored results. It changes with the text of the function.
    """

    path: str
    line: int
    function: str
    change: str
    place: str
    value: bool
    key: str

    @property
    def name(self) -> str:
        """The line that stands for this mutant among the explained survivors."""
        return f"{self.path.removeprefix('txconsul/')} {self.function}: {self.change}"


def _called(node: ast.AST) -> str:
    """Return the last name of the function that this expression calls; empty if it is no call."""
    if isinstance(node, ast.Await):
        node = node.value
    return getattr(node.func, "attr", getattr(node.func, "id", "")) if isinstance(node, ast.Call) else ""


def _first_argument(call: ast.expr) -> ast.expr | None:
    return next(iter(getattr(call, "args", ())), None)


def _is_boolean(node: ast.expr) -> bool:
    if isinstance(node, ast.BoolOp):
        return _is_boolean(node.values[-1]) and (isinstance(node.op, ast.And) or _is_boolean(node.values[0]))
    negates = isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not)
    return negates or isinstance(node, ast.Compare) or bool(re.fullmatch(r"any|all|_?(is|may)(_\w+)?", _called(node)))


def _changes_another_object(node: ast.Assign | ast.Expr) -> bool:
    """Return whether a statement sets an attribute of another object than C{self}, or is a call that does not log."""
    if isinstance(node, ast.Assign):
        return any(isinstance(one, ast.Attribute) and ast.unparse(one.value) != "self" for one in node.targets)
    return bool(_called(node.value)) and not _LOGGING.match(ast.unparse(node))


class Probed(ast.NodeTransformer):
    """
    A module with probes.

    @ivar tree: its syntax tree.
    @ivar mutants: what the probes can change.
    """

    def __init__(self, path: str, text: str, *, only_permissions: bool) -> None:
        self.mutants: list[Mutant] = []
        self._path = path
        self._lines = text.splitlines()
        self._only_permissions = only_permissions
        self._scopes: list[ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef] = []
        self._seen: Counter[tuple[str, str]] = Counter()
        self.tree = self.visit(ast.parse(text))

    def _text(self, node: ast.stmt | ast.expr) -> str:
        return "\n".join(self._lines[node.lineno - 1 : node.end_lineno])

    def _takes(self, *nodes: ast.stmt | ast.expr) -> bool:
        return not self._only_permissions or any(_PERMISSION.search(self._text(node)) for node in nodes)

    def _connects(self, node: ast.Assign | ast.Expr) -> bool:
        return bool(self._scopes) and bool(_CONNECTING.match(self._path)) and _changes_another_object(node)

    def _add(self, node: ast.stmt | ast.expr, text: str, changes: dict[bool, str]) -> str:
        """Add the mutants of one probe, and return its place."""
        function = ".".join(scope.name for scope in self._scopes) or "module"
        self._seen[function, text] += 1
        if (count := self._seen[function, text]) > 1:
            text += f" #{count}"
        place = digest(self._path, function, text)
        source = self._text(self._scopes[-1] if self._scopes else node)
        for value, word in changes.items():
            key = digest(function, source, text, word, self._path)
            self.mutants.append(Mutant(self._path, node.lineno, function, f"{text} -> {word}", place, value, key))
        return place

    def _condition(self, node: ast.expr, values: tuple[bool, ...] = (True, False)) -> ast.expr:
        """Return a condition with probes around it and its operands."""
        if isinstance(node, ast.Constant):
            return node
        place = self._add(node, ast.unparse(node), {value: str(value) for value in values})
        inner = node
        while isinstance(inner, ast.UnaryOp) and isinstance(inner.op, ast.Not):
            inner = inner.operand
        if isinstance(inner, ast.BoolOp):
            # A false operand of "and" is the same mutant as a false result, and so is a true operand of "or".
            inner.values = [self._condition(one, (isinstance(inner.op, ast.And),)) for one in inner.values]
        elif _called(inner) in ("any", "all") and isinstance(each := _first_argument(inner), ast.GeneratorExp):
            if isinstance(each.elt, ast.BoolOp):
                each.elt = self._condition(each.elt, ())
            each.generators = [self.visit(one) for one in each.generators]
        call = ast.Call(ast.Name(PROBE, ast.Load()), [ast.Constant(place), node], [])
        return ast.copy_location(call, node)

    def _scope(self, node: ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef) -> ast.AST:
        self._scopes.append(node)
        self.generic_visit(node)
        self._scopes.pop()
        return node

    visit_ClassDef = visit_FunctionDef = visit_AsyncFunctionDef = _scope

    def visit_Call(self, node: ast.Call) -> ast.AST:
        if _called(node) == PROBE:
            return node
        return self._condition(node) if _QUESTION.fullmatch(_called(node)) else self.generic_visit(node)

    def visit_If(self, node: ast.If) -> ast.AST:
        inner = node.body if node.orelse[:1] and isinstance(node.orelse[0], ast.If) else [*node.body, *node.orelse]
        branches = [part for one in inner for part in ast.walk(one) if isinstance(part, ast.stmt)]
        decides = any(
            isinstance(one, _EXITS) or _DEMAND.fullmatch(_called(getattr(one, "value", one))) for one in branches
        )
        decides = decides or any(_REFUSAL.search(self._lines[one.lineno - 1]) for one in inner)
        if self._scopes and (_PERMISSION.search(self._text(node.test)) or (decides and self._takes(*branches))):
            node.test = self._condition(node.test)
        return self.generic_visit(node)

    def visit_IfExp(self, node: ast.IfExp) -> ast.AST:
        if _PERMISSION.search(text := ast.unparse(node)) or (_REFUSAL.search(text) and self._takes(node)):
            node.test = self._condition(node.test)
        return self.generic_visit(node)

    def visit_comprehension(self, node: ast.comprehension) -> ast.AST:
        node.ifs = [self._condition(one) if self._takes(one) else one for one in node.ifs]
        return self.generic_visit(node)

    def visit_Return(self, node: ast.Return) -> ast.AST:
        returns = getattr(self._scopes[-1], "returns", None)
        declared = getattr(returns, "id", "") == "bool" and isinstance(node.value, ast.BoolOp)
        if node.value is not None and (declared or _is_boolean(node.value)) and self._takes(node):
            node.value = self._condition(node.value)
        return self.generic_visit(node)

    def visit_Assign(self, node: ast.Assign) -> ast.AST:
        if self._connects(node):
            return self._deletable(node)
        if self._scopes and _is_boolean(node.value) and self._takes(node):
            node.value = self._condition(node.value)
        return self.generic_visit(node)

    def visit_Lambda(self, node: ast.Lambda) -> ast.AST:
        if _is_boolean(node.body) and self._takes(node):
            node.body = self._condition(node.body)
        return self.generic_visit(node)

    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        if self._connects(node) or (self._scopes and _DEMAND.fullmatch(_called(node.value)) and self._takes(node)):
            return self._deletable(node)
        return self.generic_visit(node)

    def _deletable(self, node: ast.stmt) -> ast.stmt:
        """Let a probe skip a statement. The probe sees the value True only where the statement raises."""
        probe = f"{PROBE}({self._add(node, ast.unparse(node), {False: DELETED})!r}"
        source = f"if {probe}, None) is None:\n try: pass\n except Exception:\n  {probe}, True)\n  raise"
        guarded = ast.parse(source).body[0]
        for part in ast.walk(guarded):
            ast.copy_location(part, node)
        guarded.body[0].body = [node]  # type: ignore[attr-defined]
        return guarded

"""
A guard is a required argument of a constructor. These tests find one that has a default, or that is plugged in later.

A function decides if it returns a truth value, or if it has the name of a guard. An attribute that others replace also
counts if it has any result. Functions that only notify may have defaults.
"""

import ast
import re

from twisted.trial.unittest import SynchronousTestCase

from tests.sources import modules

HINT = "see 'Add a guard' in docs/internals/recipes.md"

#: The names of functions that refuse by an error or by a text.
GUARD = re.compile(
    r"(?:^|_)(?:accepts|admit|allows?|authorize|changes|check|confirm|guard|may|permit|refusal|refuse|require"
    r"|rewriter|secure|validate|verify|without)(?:_|$)"
)
#: Values that switch guards on, each with the default that would switch them off.
SWITCHES = {
    "acl_default_allow": "True",
    "acls_enabled": "False",
    "default_policy": "'allow'",
    "secure": "None",
    "token_resolver": "None",
    "verify_incoming": "False",
}
TRUTH = re.compile(r"(?:\w+\[)?bool\b")
NO_RESULT = re.compile(r"(?:\w+\[)?(?:None|object)\]?(?: \| None)?")

#: What may stay optional, and why.
OPTIONAL = {
    "ServerPort.admits": "it sends client agents away during a stop, and guards nothing",
    "ACLContext.awaits_role": "it chooses whether a request waits at the start of a server",
    "PermittedStream.token": "without it, the token with which the stream began counts",
    "self._reader.has_tls": "without it, the stricter rule for browsers applies",
    "ACLContext.keeps_own_tokens": "without it, these tokens are refused",
    "ACLObject.check_delete": "it declares a kind of object, and most kinds have no built-in ones",
    "ACLObject.without_secrets": "it declares a kind of object, and most kinds have no secrets",
    "AcceptedControl.copy_host": "it only names a copy for the doctor",
    "AgentContext.check_promotion": "without it, the request is refused",
    "AgentContext.program_reported": "it counts calls that the method has authorized",
    "Arguments.tolerates": "the default refuses",
    "Budget.extra_bytes": "it sizes caches",
    "CacheBudget.count_instances": "it sizes caches",
    "CheckRunner.must_wait": "it chooses when a run starts, and only checks with programs wait",
    "DNSServer.hides_all": "it chooses what the doctor counts, and changes no response",
    "DoorContext.is_closed": "a server always sets it, and only servers run prepared queries",
    "DoorContext.is_silent": "it chooses how long a prepared query waits",
    "ServerFailover.has_token": "it chooses how long a request waits",
    "Fetcher.may_follow": "the default is the strict rule",
    "GossipPool.keeps_failed": "it chooses addresses for the next start, and the class is public",
    "GossipPool.refuse": "the class is public. Agents make their pools with Pools._pool, which requires it",
    "GossipProtocol.detour": "it chooses how gossip is sent, and the class is used without an agent",
    "HTTPFactory.unreadable": "it words an error",
    "LazyConverter.function": "it converts records",
    "Load.ask_servers": "it only measures, and the bounds apply without it",
    "Load.cpu_seconds": "it only measures, for the doctor",
    "OwnPort.auto_config": "without it, the request is refused",
    "Pools.release_wan_name": "the default releases no name",
    "Read.absent": "it declares which results are empty",
    "ReadCalls.counts": "without it, the results for all destinations are kept",
    "Routing.is_indirect": "it only saves pings",
    "ServerPort.dial_out": "without it, the connection is refused",
    "ServerPort.expected_from": "without it, the limit of an address is not raised",
    "ServerPort.native_tls": "without it, the connection is refused",
    "SizedCache.is_in_use": "it chooses what is evicted",
    "StoredItems._is_registered": "it chooses what is stored, once the services are loaded",
    "StoredTokens.cached": "without it, no token is stored",
    "Stores.verify_archive": "the default verifies too, in this process",
    "TokenAuthorizer.may": "the default denies, and the constructor replaces it by that of the token's rules",
    "Watch.verify": "it belongs to the client library, which guards nothing",
    "Ways.serve_here": "without it, the request is refused",
    "Wire.date_at": "it belongs to the network in memory, whose hosts have the real date without it",
    "Wire.paused": "it belongs to the network in memory",
    "command.check_surplus": "it declares a command, and only maint has a check of its own",
    "context.verify_mode": "it is a number of Python's ssl module",
    "judging.passes": "the default is the rule itself, which other functions only adapt",
    "leaf.is_postponed": "it is a flag, which gets the value of a property",
    "routing.forwarder.failover.has_token": "see ServerFailover.has_token",
    "self.context.secure": "it has no default, and the constructor of the context's owner sets it",
    "self.routing.is_indirect": "see Routing.is_indirect",
    "self.server.context.is_silent": "see DoorContext.is_silent",
    "server.context.is_closed": "see DoorContext.is_closed",
}


def result_of(annotation, aliases):
    """Return the result type of an annotation for a function, as text. Return None for other annotations."""
    match annotation:
        case ast.BinOp(left=left, right=ast.Constant(value=None)):
            return result_of(left, aliases)
        case ast.Subscript(value=ast.Name(id="Callable"), slice=ast.Tuple(elts=[_, result])):
            return ast.unparse(result).strip("'")
        case ast.Name(id=name) | ast.Subscript(value=ast.Name(id=name)):
            return aliases.get(name)
    return None


def aliases_in(tree):
    """Return the result types of the names that a module gives to types of functions."""
    assignments = [node for node in tree.body if isinstance(node, ast.Assign)]
    results = {ast.unparse(node.targets[0]): result_of(node.value, {}) for node in assignments}
    return {name: result for name, result in results.items() if result}


def decides(name, result):
    """Whether a function decides something, by its name and its result type."""
    return result is not None and bool(TRUTH.match(result) or GUARD.search(name))


def defaults_in(node):
    """Yield the name, annotation and default of each optional parameter of a function, or field of a class."""
    if isinstance(node, ast.ClassDef):
        for field in node.body:
            if isinstance(field, ast.AnnAssign) and field.value and ast.unparse(field.value) != "field(init=False)":
                yield ast.unparse(field.target), field.annotation, field.value
        return
    arguments = node.args
    positional = zip(reversed(arguments.posonlyargs + arguments.args), reversed(arguments.defaults), strict=False)
    for argument, default in (*positional, *zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)):
        if default is not None:
            yield argument.arg, argument.annotation, default


def placeholders_in(method, aliases):
    """Yield the names of the attributes that a constructor fills with a placeholder, for others to replace."""
    parameters = {argument.arg for argument in (*method.args.args, *method.args.kwonlyargs)}
    for node in method.body:
        match node:
            case ast.AnnAssign(target=ast.Attribute(attr=name), value=ast.Lambda() | ast.Constant() | ast.Name()):
                result = None if ast.unparse(node.value) in parameters else result_of(node.annotation, aliases)
                if decides(name, result) or (result and not name.startswith("_") and not NO_RESULT.fullmatch(result)):
                    yield name
            case ast.Assign(targets=[ast.Attribute(attr=name)], value=ast.Lambda(body=body)):
                if not name.startswith("_") and ast.unparse(body) != "None":
                    yield name


def optional_guards(tree, aliases):
    """Yield each optional guard of a module, as C{Class.name} or C{function.name}."""
    for top in tree.body:
        for node in [top, *(top.body if isinstance(top, ast.ClassDef) else ())]:
            if not isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
                continue
            for name, annotation, default in defaults_in(node):
                is_function = annotation is None and isinstance(default, ast.Lambda)
                if (
                    is_function
                    or decides(name, result_of(annotation, aliases))
                    or (name in SWITCHES and SWITCHES[name] == ast.unparse(default))
                ):
                    yield f"{top.name}.{name}"
            if node.name == "__init__":
                yield from (f"{top.name}.{name}" for name in placeholders_in(node, aliases))


def replaced_guards(tree):
    """Yield each assignment that puts a function with the name of a guard into another object."""
    for node in (node for node in statements_of(tree) if isinstance(node, ast.Assign)):
        for target in node.targets:
            if (
                isinstance(target, ast.Attribute)
                and ast.unparse(target.value) != "self"
                and isinstance(node.value, ast.Lambda | ast.Attribute)
                and (GUARD.search(target.attr) or re.match("(?:is|has|lacks)_", target.attr))
            ):
                yield ast.unparse(target)


def replaced_objects(trees):
    """Yield each object that a class makes as a default, and that an assignment to another object replaces."""
    assignments = [node for tree in trees for node in statements_of(tree) if isinstance(node, ast.Assign)]
    targets = [target for node in assignments for target in node.targets if isinstance(target, ast.Attribute)]
    replaced = {target.attr for target in targets if ast.unparse(target.value) != "self"}
    for top in (top for tree in trees for top in tree.body if isinstance(top, ast.ClassDef)):
        for node in top.body:
            match node:
                case ast.Assign(targets=[ast.Name(id=name)], value=ast.Call(func=ast.Name(id=made))):
                    if name in replaced and made[0].isupper() and made != "Attribute":
                        yield f"{top.name}.{name}"


def statements_of(node):
    """Yield all statements below a node. This is much quicker than a walk through all expressions."""
    for name in ("body", "orelse", "finalbody", "handlers", "cases"):
        for child in getattr(node, name, ()):
            yield child
            yield from statements_of(child)


def found():
    """Return the optional and the replaced guards of the package, without its simulations and its tools for tests."""
    trees = [
        ast.parse(path.read_text("utf-8"))
        for name, path in modules().items()
        if not name.startswith(("simulation", "txconsul.testing"))
    ]
    aliases = {name: result for tree in trees for name, result in aliases_in(tree).items()}
    optional = {name for tree in trees for name in optional_guards(tree, aliases | aliases_in(tree))}
    return optional | {name for tree in trees for name in replaced_guards(tree)} | set(replaced_objects(trees))


class GuardTests(SynchronousTestCase):
    def test_required(self) -> None:
        """Only the listed guards have a default, or are put into an object that exists already."""
        guards = found()
        self.assertEqual(sorted(guards - OPTIONAL.keys()), [], HINT)
        self.assertEqual(sorted(OPTIONAL.keys() - guards), [], "remove these from OPTIONAL")

    def test_findsEachForm(self) -> None:
        """The check finds each way to make a guard optional, and accepts notifications and required arguments."""
        tree = ast.parse(
            """
Rule = Callable[[str], bool]
class Port:
    check_write: Callable[[], None] = lambda: None
    token_resolver: Resolver | None = None
    required: Callable[[], bool]
    source = AnySource()
    def __init__(self, needed: Rule, rule: Rule = all, *, refusal: Callable[[], Awaitable[str]] | None = None):
        self.is_admitted: Callable[[Member], bool] = lambda member: True
        self.address_of: Callable[[str], str] = lambda gossiped: gossiped
        self.untyped = lambda: True
        self.on_removed: Callable[[], object] = lambda: None
        self._needed = needed
def connect(port, on_done: Callable[[], None] = print, may: Rule = all):
    if port:
        port.raft.accepts = replica.accepts
        port.on_removed = replica.forget
        port.source = VerifiedSource()
"""
        )
        names = ["address_of", "check_write", "is_admitted", "refusal", "rule", "token_resolver", "untyped"]
        self.assertEqual(
            sorted(optional_guards(tree, aliases_in(tree))), [*(f"Port.{name}" for name in names), "connect.may"]
        )
        self.assertEqual(list(replaced_guards(tree)), ["port.raft.accepts"])
        self.assertEqual(list(replaced_objects([tree])), ["Port.source"])

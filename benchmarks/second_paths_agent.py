"""
The program of L{benchmarks.second_paths}: txconsul with switches, which it takes from a socket beside its settings.

Most switches compile a function again without its cache, so no lookup and no estimate of a size remains.
"""

import cProfile
import inspect
import re
import socket
import sys
import textwrap
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import cache
from itertools import chain
from pathlib import Path
from pkgutil import resolve_name
from types import CodeType
from typing import Any, NamedTuple

from txconsul.__main__ import run
from txconsul.basics.sized_cache import Budget, SizedCache

#: If this file is beside its settings, the agent runs on Twisted's reactor. A running agent cannot change it.
PLAIN_REACTOR = "plain-reactor"
#: Gives the attributes to replace: the owner, the name and the new value of each.
Change = Callable[[], list[tuple[Any, str, object]]]

_budgets: list[Budget] = []


class Switch(NamedTuple):
    """@ivar avoids: a function that the path calls less often. Without one, the hits of the cache show its use."""

    changes: Sequence[Change]
    avoids: str = ""


def _find(name: str) -> Any:
    return resolve_name(f"txconsul{name}" if name.startswith(".") else name)


def _edit(name: str, *pairs: str) -> Change:
    """Change the source of a function. @param pairs: regular expressions, each followed by its replacement."""

    @cache
    def change() -> list[tuple[Any, str, object]]:
        source = textwrap.dedent(inspect.getsource(_find(name)))
        for pattern, replacement in zip(pairs[::2], pairs[1::2], strict=True):
            source, count = re.subn(pattern, replacement, source)
            if not count:
                raise LookupError(f"{name} does not contain {pattern}")
        (code,) = [each for each in compile(source, name, "exec").co_consts if isinstance(each, CodeType)]
        return [(_find(name), "__code__", code)]

    return change


def _body(name: str, statements: str) -> Change:
    """Replace the body of a function."""
    return _edit(name, r"(?s):\n.*", f": {statements}")


def _caches(name: str) -> list[SizedCache[Any, Any]]:
    return [each for budget in _budgets for each in budget.caches if each.name == name]


class _EmptyCache(SizedCache[Any, Any]):
    __slots__ = ()
    put = offer = staticmethod("".format)  # takes any arguments and returns a false value, in C


def _empty(name: str) -> Change:
    """Keep a cache empty. Its callers still make keys and sizes, so its saving seems a little too high."""

    def change() -> list[tuple[Any, str, object]]:
        for each in _caches(name):
            each.clear()
        return [(each, "__class__", _EmptyCache) for each in _caches(name)]

    return change


@cache
def _lru_caches(path: str) -> list[Any]:
    """Return the C{lru_cache} functions that a file defines."""
    module = _find("." + path.removesuffix(".py").replace("/", "."))
    names = re.findall(r"(?m)^@lru_cache.*\ndef (\w+)|^(\w+) = lru_cache", inspect.getsource(module))
    return [getattr(module, decorated or assigned) for decorated, assigned in names]


@cache
def _unwrapped(path: str) -> list[tuple[Any, str, object]]:
    """Replace the C{lru_cache} functions of a file by the plain ones, also where they are imported."""
    plain = {id(each): each.__wrapped__ for each in _lru_caches(path)}
    modules = [module for name, module in [*sys.modules.items()] if name.startswith("txconsul.")]
    return [(one, name, plain[id(value)]) for one in modules for name, value in vars(one).items() if id(value) in plain]


def _public_records() -> list[tuple[Any, str, object]]:
    direct, public = _find(".net.tls.direct_records:DirectRecords"), _find(".net.tls.records:PublicRecords")
    return [(direct, name, value) for name, value in vars(public).items() if not name.startswith("_")]


_NO_GET = r"[\w.]*(cache|cached|blocks|heads)\.get\(.*\)", "None"
_NO_PUT = r"self\.\w+\.(put|offer|pop)\(.*", "pass"
_PARSE_HEAD, _INSTANCES = ".net.http_server.parser:Rules.parse_head", ".state.catalog.instance_cache:InstanceCache"
_TOKENS, _TAGS = ".door.token_resolver:StateTokenResolver", ".state.schema.service_tags:ServiceTags"

#: A file that is not listed here loses its C{lru_cache} functions.
SWITCHES = {
    "nothing": Switch([]),
    "system/epoll_reactor.py": Switch([], "twisted.internet.base:ReactorBase.timeout"),
    "net/tls/direct_records.py": Switch([_public_records], "OpenSSL.SSL:Connection.send"),
    "http_headers": Switch([_edit(_PARSE_HEAD, *_NO_GET, r"if .* <= CACHED_\w+", "if False")]),
    "http_heads": Switch([
        _edit(_PARSE_HEAD, "size <= CACHED_HEAD_BYTES_MAX", "False"),
        _edit(".net.http_server.parser:RequestReader._start_request", *_NO_GET),
    ]),
    "http_calls": Switch([
        _edit(
            ".api.http.request_resolver:RequestResolver.resolve", *_NO_GET, r"(?s)if is_short and verb.*",
            "if resolved.context is _NO_TOKEN: resolved.context = context\n        return resolved",
        ),
    ]),
    "http_bodies": Switch([
        _edit(name, r"call\.cached_body", "None, b''", r"[\w.]*cache_body\(.*", "pass")
        for name in (".api.http.responses:cached_json_response", ".api.http.kv.keys:_render_entry")
    ]),
    "http_gzip": Switch([
        _edit(".api.http.responses:Compressor.compress", r"self._cache.get\(body\)", "None", *_NO_PUT)
    ]),
    "instances": Switch([_empty("instances")]),
    "dns": Switch([
        _edit(".api.dns.server:DNSServer.respond", r"self.cache.get\(question\)", "None"),
        _edit(
            ".api.dns.server:DNSServer._on_instances", r"(?s)entry = self.cache.get.*",
            "found = self._responder.addresses(query.decoded, subject.lookup, result.value)\n"
            "    response = found and found.encode(query.question, query.form)\n"
            "    return response or self._make_response(query, subject, result.value, None)",
        ),
    ]),
    "subscriptions": Switch([]),
    "results": Switch([lambda: [(_find(".api.rpc.forwarder"), "cached_reply", {}.get)]]),
    "views": Switch([_edit(".door.cached_reads:Views.read", "endpoint.view_index is not None", "False")]),
    "query_selections": Switch([_edit(".door.instance_selection:Selections.select", *_NO_GET, *_NO_PUT)]),
    "acl_tokens": Switch([_edit(f"{_TOKENS}.authorizer", *_NO_GET), _edit(f"{_TOKENS}._resolve", *_NO_PUT)]),
    "acl_policies": Switch([_empty("acl_policies")]),
    "acl_roles": Switch([_empty("acl_roles")]),
    "acl_selectors": Switch([_empty("acl_selectors")]),
    "acl_rules": Switch([_body(".acl.authorizer_cache:AuthorizerCache._parse", "return read_stored(rules)")]),
    "state/catalog/instance_cache.py": Switch([
        _edit(f"{_INSTANCES}.__getitem__", "(?s)of_node =.*instance is None", "if True", r"of_node\[key] =", ""),
        _body(f"{_INSTANCES}.all", "return [self[key] for key in keys]"),
        _body(f"{_INSTANCES}.prepare_in_steps", "yield from ()"),
    ], f"{_INSTANCES}.__getitem__"),
    "state/catalog/list_cache.py": Switch(
        [_edit(".state.catalog.list_cache:Listing.build_in_steps", "self._rows is None and ", "")],
        ".state.catalog.list_cache:Listings._service",
    ),
    "state/schema/service_tags.py": Switch([
        _body(f"{_TAGS}.build_in_steps", "yield from ()"),
        _body(
            f"{_TAGS}.all", "return {name: [*{tag: None for _, one in self._services.of_name(name) "
            "for tag in one.tags or ()}] for name in sorted(self._instances)}",
        ),
    ], ".state.schema.catalog_order:ServicesFollower.of_name"),
    "door/rtt_sort.py": Switch(
        [_edit(".door.rtt_sort:_DistanceCache.distances", r"cache.pop\(node, None\)", "None")],
        ".serf.coordinate:distance",
    ),
    "agent/monitoring/debug_config.py": Switch(
        [_edit(".agent.monitoring.debug_config:CurrentDebugConfig.__call__", "if .*:", "if True:")],
        ".agent.monitoring.debug_config:debug_config",
    ),
    "records/filter.py": Switch(
        [_body(".records.filter:filter_for", "return compile_filter(expression, record)")],
        ".records.filter:compile_filter",
    ),
    "api/dns/authoritative_responses.py": Switch(
        [_edit(".api.dns.authoritative_responses:Responder.addresses", "_cached_layout", "_layout")],
        ".api.dns.authoritative_responses:Responder._layout",
    ),
    "api/http/audit_log.py": Switch([
        lambda: _unwrapped("api/http/audit_log.py"),
        _edit(".api.http.audit_log:AuditLog._start_operation", "self._cached_request_json .* else ", ""),
    ]),
    "state/query_template.py": Switch(
        [_body(".state.query_template:QueryTemplate.render", "return self._render(name, segment)")],
        ".state.query_template:QueryTemplate._render",
    ),
}  # fmt: skip


class Switches:
    """The switches of this process. Each public method is a command of the socket."""

    def __init__(self) -> None:
        self._undo = ExitStack()
        self._profiler = cProfile.Profile()

    def off(self, *names: str) -> int:
        """Switch these paths off, and all others on."""
        self._undo.close()
        changes = []
        for name in names:
            changes += [change() for change in SWITCHES[name].changes] if name in SWITCHES else [_unwrapped(name)]
        for owner, attribute, value in chain(*changes):
            self._undo.callback(setattr, owner, attribute, getattr(owner, attribute))
            setattr(owner, attribute, value)
        return 0

    def start_count(self, name: str) -> int:
        """Begin to count the uses of a path. The result of L{end_count} is higher than this one by their number."""
        self._profiler.clear()
        uses = self.end_count(name)
        self._profiler.enable()
        return uses

    def end_count(self, name: str) -> int:
        """Return the hits of a cache, or the negated calls of the function that it avoids."""
        self._profiler.disable()
        if name in SWITCHES and SWITCHES[name].avoids:
            code = _find(SWITCHES[name].avoids).__code__
            return -sum(entry.callcount for entry in self._profiler.getstats() if entry.code is code)
        if name.endswith(".py"):
            return sum(each.cache_info().hits for each in _lru_caches(name))
        return sum(each.hits for each in _caches(name))


def _serve(listener: socket.socket) -> None:
    """Run each line as a command, in the reactor's thread. Reply with its number, or with its error."""
    switches = Switches()
    with listener.accept()[0].makefile("rw") as file:
        from twisted.internet import reactor, threads

        for line in iter(file.readline, ""):
            command, *names = line.strip().split(",")
            try:
                reply = threads.blockingCallFromThread(reactor, getattr(switches, command), *names)
            except Exception as error:
                reply = repr(error)
            print(reply, file=file, flush=True)


def main() -> int:
    def note_budget(budget: Budget, *arguments: int, **keywords: int) -> None:
        initialize(budget, *arguments, **keywords)
        _budgets.append(budget)

    if sys.argv[1] == "agent":
        initialize, Budget.__init__ = Budget.__init__, note_budget
        if Path(sys.argv[-1]).with_name(PLAIN_REACTOR).exists():
            _find("twisted.internet.epollreactor:install")()
        listener = socket.create_server(str(Path(sys.argv[-1]).with_suffix(".socket")), family=socket.AF_UNIX)
        threading.Thread(target=_serve, args=(listener,), daemon=True).start()
    return run()


if __name__ == "__main__":
    sys.exit(main())

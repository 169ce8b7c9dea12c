"""The parts of HTTP requests, and the shapes in which they grow."""

import json
from collections.abc import Callable, Iterator
from functools import partial
from urllib.parse import quote_plus

from tests.api.http.route_samples import SAMPLES, Sample
from tests.request_sizes.measuring import HTTP, TOO_LARGE, Case

Shape = Callable[[int], str]

#: Bytes of a target, of a filter, of a header, and of a string in a body; numbers of values, and of objects.
TARGET = (6_400, 64_000, 900_000)
FILTER = (810, 8_100, 20_000)
HEADER = (3_200, 32_000, 100_000, 1_000_000)
STRING = (12_800, 128_000, 250_000, 2_000_000, 8_000_000)
VALUES = (590, 5_900, 49_000, 490_000)
OBJECTS = (63, 630, 4_900, 49_000, 490_000)


def repeated(unit: str, before: str = "", after: str = "") -> Shape:
    """A text of about so many bytes."""
    return lambda size: before + unit * (size // len(unit)) + after


def _items(item: str, brackets: str = "[]") -> Shape:
    """A list or object with so many items. C{#} is the item's number."""
    if "#" not in item:
        return lambda size: brackets[:1] + ",".join([item] * size) + brackets[1:]
    before, after = item.split("#")
    return lambda size: brackets[:1] + before + f"{after},{before}".join(map(str, range(size))) + after + brackets[1:]


_PATHS = {
    "slashes": repeated("a/", after="a"),
    "one name": repeated("a"),
    "escapes": repeated("%22"),
    "dot segments": repeated("a/../"),
    "escaped slashes": repeated("%2F"),
}
_PARAMETERS = {
    "one name": repeated("a"),
    "digits": repeated("9"),
    "durations": repeated("1s"),
    "escapes": repeated("%01"),
    "slashes": repeated("a/"),
    "pattern": repeated("(a|b)*"),
}
_FILTERS = {
    "matches": repeated("ID==a or ", after="ID==a"),
    "many matches": lambda size: " or ".join(['Node == "node-1"'] * (size // 20)),
    "negations": repeated("not ", after="ID==a"),
    "negations without an operand": repeated("not "),
    "parentheses": lambda size: "(" * 49 + "ID==a or " * (size // 10) + "(",
    "groups": repeated("((((((((ID==a)))))))) or ", after="!"),
    "string": repeated("a", 'ID=="', '"'),
    "open string": repeated("a", '((((((("'),
    "escapes": repeated("\\t", 'ID=="', '"'),
    "selector": repeated(".a", "Meta"),
    "indexes": repeated('["a"]', "Meta", " in"),
    "long selectors": repeated("a" + '["a"]' * 31 + " in b or ", after="!"),
    "parenthesized matches": repeated('("a" not in b) or ', after="!"),
    "digits": repeated("1", after="x"),
    "spaces": repeated(" ", "(((((ID", "x"),
    "pattern": repeated("(a|b)*", 'Node matches "', '"'),
    "pattern with classes": repeated("[^a-z]", 'Node matches "(?i)', '"'),
    "pattern with empty groups": repeated("(){999}", 'Node matches "', '"'),
    "pattern with a long class": lambda size: f'Node matches "([{"#" * (size // 2)}]?){{999}}#"',
    "pattern with repeats": repeated(".{0,99}", 'Node matches "', '"'),
}
_HEADERS = {
    "X-Other": repeated("a"),
    "X-Consul-Token": repeated("a"),
    "Authorization": repeated("a ", "Bearer "),
    "Connection": repeated(",", after="close"),
    "Cache-Control": repeated("max-age=1,"),
    "cache-control": repeated(","),
    "Accept-Encoding": repeated(" ", "gzip", "x"),
    "accept-encoding": repeated(", "),
    "Content-Length": repeated("0"),
}
_STRINGS = {
    "one string": repeated("a", '"', '"'),
    "escapes": repeated('\\"\\t', '"', '"'),
    "not UTF-8": repeated("\xff", '"', '"'),
    "durations": repeated("1s", '"', '"'),
    "pattern": repeated("(a|b)*", '"', '"'),
    "slashes": repeated("a/", '"', '"'),
}
_COLLECTIONS = {
    "strings": (VALUES, _items('"a#"')),
    "numbers": (VALUES, _items("1")),
    "members": (VALUES, _items('"a#":"b"', "{}")),
    "empty objects": (OBJECTS, _items("{}")),
    "named objects": (OBJECTS, _items('{"Name":"a#"}')),
}
_BODIES = {
    "spaces": (STRING, repeated(" ", after="{}")),
    "open lists": (STRING, repeated("[")),
    "quotes": (STRING, repeated('"')),
    "half surrogates": (STRING, repeated("\\ud800\\n", '"', '"')),
    "data after the value": (STRING, repeated("\\n", '{"a":"', '"}x')),
    "digits": (STRING, repeated("1")),
    "deep lists": (OBJECTS, lambda size: _items("[" * 60 + "]" * 60)(size // 60)),
    "HCL": (STRING, repeated("a=1\n")),
}
_RULES = repeated('key \\"a\\" { policy = \\"read\\" }\\n', '"', '"')

#: Fields and parameters that the route samples lack.
_CHECK = {"Name": "c", "TTL": "1h", "Notes": "n", "Header": {"a": ["b"]}}
_PROXY = {"DestinationServiceName": "web", "Upstreams": [{"DestinationName": "db", "LocalBindPort": 9}], "Config": {}}
_SERVICE = {"Name": "web-sidecar-proxy", "Kind": "connect-proxy", "Port": 1, "Tags": [], "Meta": {}, "Proxy": _PROXY}
_TEMPLATE = {"Type": "name_prefix_match", "Regexp": "a"}
_SOURCE = {"Name": "db", "Permissions": [{"Action": "allow", "HTTP": {"PathRegex": "a"}}]}
_MATCH = {"PathRegex": "a"}
_MORE = [
    Sample("PUT", "agent/service/register", {**_SERVICE, "Checks": [_CHECK]}),
    Sample("PUT", "agent/check/warn/ttl?note=a"),
    Sample("PUT", "agent/check/update/ttl", {"Status": "passing", "Output": "o"}),
    Sample("PUT", "catalog/register", {"Node": "five", "Address": "a", "Checks": [{"Name": "c", "Output": "o"}]}),
    Sample("PUT", "session/create", {"LockDelay": "1s", "ServiceChecks": []}),
    Sample("PUT", "config", {"Kind": "service-intentions", "Name": "web-more", "Sources": [_SOURCE]}),
    Sample("PUT", "config", {"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": _MATCH}}]}),
    Sample("PUT", "config", {"Kind": "service-resolver", "Name": "web", "Subsets": {"a": {"Filter": ""}}}),
    Sample("PUT", "config", {"Kind": "proxy-defaults", "Name": "global", "Config": {}}),
    Sample("POST", "query", {"Name": "web-t$N", "Template": _TEMPLATE, "Service": {"Service": "web"}}),
    Sample("POST", "txconsul/acl/explain", {"Rules": ""}),
    Sample("PUT", "txn", [{"Check": {"Verb": "get", "Check": {"Node": "one", "CheckID": "web", "ServiceTags": []}}}]),
    Sample("GET", "kv/shop/a?index=1&wait=1s&max_stale=1s&dc=dc1&token=&ns="),
    Sample("GET", "event/list?name=a"),
    Sample("GET", "/ui/a"),
]


def _request(method: str, target: str, token: str, body: str = "", headers: str = "", last: bool = True) -> bytes:
    target = target if target.startswith("/") else f"/v1/{target}"
    headers += f"X-Consul-Token: {token}\r\n" * bool(token) + "Content-Length: $LENGTH\r\n" * bool(body)
    headers += "Connection: close\r\n" * last
    return f"{method} {target} HTTP/1.1\r\nHost: a\r\n{headers}\r\n{body}".encode("latin-1")


def _status(received: bytes) -> str:
    if b"request of this size" in received:
        return TOO_LARGE
    return received[9:12].decode() if b"Connection: close" in received else ""


def _text(body: object) -> str:
    return body if isinstance(body, str) else json.dumps(body) if body else ""


def _places(value: object, where: str = "") -> Iterator[tuple[str, object, object]]:
    """Each value in a body: its name, the value, and the body with C{@} in its place."""
    yield where or "body", value, "@"
    if isinstance(value, dict):
        for key, item in value.items():
            for name, inner, rest in _places(item, f"{where}.{key}".lstrip(".")):
                yield name, inner, {**value, key: rest}
    elif isinstance(value, list) and value:
        for name, inner, rest in _places(value[0], f"{where}[0]"):
            yield name, inner, [rest, *value[1:]]


def _other_cases(name: str, size: int) -> str:
    """Members whose names differ only in the case of their letters."""
    names = ("".join(c.upper() if n >> at & 1 else c for at, c in enumerate(name.lower())) for n in range(size))
    return ",".join(f'"{name}":null' for name in names)


def _body_shapes(name: str, value: object) -> Iterator[tuple[str, tuple[int, ...], Shape]]:
    if name == "body":
        yield from ((shape, *rest) for shape, rest in _BODIES.items())
    if isinstance(value, str):
        for shape, make in _STRINGS.items():
            yield shape, STRING[:4], make
        if name == "Rules":
            yield "rules", STRING[:4], _RULES
    elif isinstance(value, dict | list):
        yield from ((shape, *rest) for shape, rest in _COLLECTIONS.items())
    if isinstance(value, list) and value:
        item = json.dumps(value[0])
        yield "copies", (12, 128, 1_280), _items(item)
    if isinstance(value, dict) and value:
        start, longest = json.dumps(value)[:-1] + ",", max(value, key=len)
        yield "unknown fields", VALUES, lambda size: start + _items('"a#":1', "{}")(size)[1:]
        yield "other letter case", VALUES[:2], lambda size: start + _other_cases(longest, size) + "}"
        yield "long name", STRING[:3], repeated("a", start + '"', '":1}')


def _cases_of(sample: Sample, seen: set[object], route: str) -> Iterator[Case]:
    """@param seen: the parts of routes that have cases."""
    method, (path, _, query), body = sample.method, sample.target.partition("?"), _text(sample.body)[:2000]
    title = f"{method} {sample.target}"

    def case(part: str, shape: str, sizes: tuple[int, ...], target: Shape, text: Shape = lambda _: body) -> Case:
        def make(size: int, token: str) -> bytes:
            return _request(method, target(size), token, text(size))

        return Case(title, part, shape, sizes, HTTP, make, _status, sample.before, method != "GET")

    def is_new(*part: object) -> bool:
        known = (method, route, *part) in seen
        seen.add((method, route, *part))
        return not known

    if route.endswith("/") and is_new("path"):
        for shape, make in _PATHS.items():
            yield case("path", shape, TARGET, lambda size, make=make: f"{path}{make(size)}?{query}")
    for parameter in query.split("&"):
        name, has_value, value = parameter.partition("=")
        if name == "filter" and is_new(name):
            for shape, make in _FILTERS.items():
                yield case(
                    name, shape, FILTER, lambda size, make=make: f"{path}?filter=$SPACES{quote_plus(make(size))}"
                )
        elif has_value and is_new(name):
            for shape, make in _PARAMETERS.items():
                start = f"{path}?{name}="
                yield case(f"?{name}", shape, TARGET[:2], lambda size, m=make, s=start: f"{s}{m(size)}&{query}")
            many = partial(lambda one, size: f"{path}?{query}{one * size}", f"&{name}={value[:8]}")
            yield case(f"?{name}", "repeated", (100, 1_000, 4_000), many)
    kind = sample.body.get("Kind") if isinstance(sample.body, dict) else None
    for name, value, rest in _places(sample.body) if isinstance(sample.body, dict | list) else ():
        if is_new(kind, name):
            before, after = json.dumps(rest).split('"@"')
            for shape, sizes, make in _body_shapes(name, value):
                text = partial(lambda before, make, after, size: before + make(size) + after, before, make, after)
                yield case(name, shape, sizes, lambda _: sample.target, text)
    if isinstance(sample.body, str) and is_new("body"):
        yield case("body", "bytes", (52_000, 520_000, 8_000_000), lambda _: sample.target, repeated("{,"))


def _chunks(size: int) -> str:
    """A large chunk, and then so many tiny ones."""
    return f"{size * 32:x}\r\n" + "a" * size * 32 + "\r\n" + "1\r\na\r\n" * size + "0\r\n\r\n"


def _common_cases() -> Iterator[Case]:
    """The parts that are handled in the same way for all routes."""

    def case(part: str, shape: str, sizes: tuple[int, ...], make: Callable[[int, str], bytes]) -> Case:
        return Case("any route", part, shape, sizes, HTTP, make, _status)

    get = partial(_request, "GET", "catalog/services")
    yield case("method", "one name", (3, 30, 900_000), lambda size, token: _request("A" * size, "kv/a", token))
    yield case("empty lines", "before it", HEADER, lambda size, token: b"\r\n" * (size // 2) + get(token))
    for shape, make in _PATHS.items():
        for start in ("/", "/v1/agent/"):
            yield case("path", shape, TARGET, lambda size, token, m=make, s=start: _request("PUT", s + m(size), token))
    for shape, make in {"empty": repeated("&"), "short": repeated("a&"), "escaped": repeated("%61=%61&")}.items():
        sizes = (200, 2_000, *TARGET)
        yield case("parameters", shape, sizes, lambda size, token, m=make: _request("GET", f"kv/a?{m(size)}", token))
    for name, make in _HEADERS.items():
        line = partial(lambda name, make, size: f"{name}: {make(size)}\r\n", name, make)
        yield case("header", name, HEADER, lambda size, token, line=line: get(token, headers=line(size)))
        many = (99, 990, 9_900)
        yield case("headers", name, many, lambda size, token, line=line: get(token, headers=line(1_000) * size))
    chunked = partial(_request, "PUT", "event/fire/a", headers="Transfer-Encoding: chunked\r\n")
    yield case("chunks", "tiny", (400, 4_000, 40_000), lambda size, token: chunked(token) + _chunks(size).encode())
    for shape, target in {
        "short": "kv/a?",
        "filters": "catalog/nodes?filter=$SPACES" + "ID==a+or+" * 100 + "ID==a",
    }.items():

        def pipelined(size: int, token: str, target: str = target) -> bytes:
            requests = [_request("GET", f"{target}{size}{number}", token, last=False) for number in range(size)]
            return b"".join(requests) + get(token)

        yield case("pipelined requests", shape, (10, 100), pipelined)


def cases(path_of: Callable[[bytes], str]) -> Iterator[Case]:
    """@param path_of: returns the route of a target."""
    yield from _common_cases()
    seen: set[object] = set()
    for sample in (*SAMPLES, *_MORE):
        if sample.status is not None:
            target = sample.target if sample.target.startswith("/") else f"/v1/{sample.target}"
            yield from _cases_of(sample, seen, path_of(target.encode()))

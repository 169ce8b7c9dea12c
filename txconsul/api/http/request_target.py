"""
Parses a request's target, for all routes: the path, the query, and the options of a read.

Source: Go's net/url and net/http, whose behaviour Consul's clients see, and Consul's documentation of query parameters.
"""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import quote

import msgspec

from txconsul.errors import BadRequest, TxconsulError
from txconsul.language.duration import SECOND, BadDuration, parse_duration
from txconsul.language.go.quote import quote as quote_go
from txconsul.language.go.strconv import parse_bool, parse_decimal_uint
from txconsul.records.query import DEFAULT, QueryOptions

#: Parameters of a query. Only tags and node metadata are repeated.
PARAMETERS_MAX = 1024

# Searching bytes for a number is several times faster than for bytes.
_PERCENT, _SEMICOLON = b"%;"


class Misdirected(TxconsulError):
    """No route has this path. The response has none of the API's headers."""

    #: Whether the response has the configured headers all the same.
    with_headers = False


class BadPath(Misdirected):
    """The path is malformed."""

    status = 400
    text = "400 Bad Request: the path has a % that begins no escape (write %25 for a percent sign)"


class Unprintable(Misdirected):
    """The path has an unprintable character."""

    status = 400
    text = (
        "400 Bad Request: the path has a character that cannot be printed."
        " See disable_http_unprintable_char_filter in the agent configuration"
    )


class BadQuery(TxconsulError):
    """The query string is malformed. As in Consul, the response has no text."""

    status = 500
    text = ""


class TooManyParameters(BadRequest):
    """The query string exceeds L{PARAMETERS_MAX}."""

    text = f"The query has more than {PARAMETERS_MAX} parameters"


class Redirected(Misdirected):
    """
    The path has empty or dot segments, and the client is redirected to the clean path. The status also lets writes be
    repeated: after 301, many clients would send a GET.

    @ivar path: the clean path, escaped as in the request.
    @ivar location: the Location header. Go's multiplexer escapes the path a second time, and so names another object.
    """

    status = 307
    phrase = "Temporary Redirect"

    def __init__(self, path: bytes, query: bytes) -> None:
        super().__init__(self.phrase)
        self.path = path
        self.location = quote(path, _UNESCAPED).encode() + (b"?" + query if query else b"")


#: Characters that are not escaped in a path, besides letters, digits and C{-_.~}. Its existing escapes stay.
_UNESCAPED = "$&+,/:;=@!'()*[]%"


#: The values that turn a switch of a write off.
_OFF = frozenset({"false", "f", "0", "no", "off"})


class RequestTarget(msgspec.Struct, frozen=True, gc=False):
    """
    @ivar path: decoded bytes, which need not be UTF-8.
    @ivar query: the values of each parameter, in order; C{?a&b=1} has the parameters C{a} and C{b}.
        Requests share this dictionary: do not change it.
    @ivar options: the result of L{read_options}, if it is known.
    """

    path: bytes
    query: dict[str, list[str]]
    options: QueryOptions | None = None

    def has(self, name: str) -> bool:
        """Whether the parameter is present, with or without a value."""
        return name in self.query

    def get(self, name: str) -> str:
        """The first value; empty if there is none."""
        values = self.query.get(name)
        return values[0] if values else ""

    def is_on(self, name: str) -> bool:
        """Whether a switch of a write is present, and its value does not say no. Consul ignores that value."""
        return name in self.query and self.get(name).lower() not in _OFF


_PLAIN_SEGMENT = rb"[!-$&-\-0->@-~][!-$&-.0->@-~]*"  # printable ASCII without %, / and ?, and no dot at the start
#: A pattern for the end of a path that L{parse_target} neither changes nor refuses.
PLAIN_NAME = rb"%b(?:/%b)*/?" % (_PLAIN_SEGMENT, _PLAIN_SEGMENT)


def parse_target(raw: bytes, keep_unprintable: bool = False, keep_segments: bool = False) -> RequestTarget:
    """
    Parse a request target.

    @param keep_unprintable: Consul's C{disable_http_unprintable_char_filter}.
    @param keep_segments: empty and dot segments are part of a name.
    @raise BadPath: the path has an invalid escape.
    @raise Unprintable: the path has an unprintable character.
    @raise Redirected: the path has empty or dot segments.
    @raise BadQuery: the query string is malformed.
    """
    raw_path, _, raw_query = raw.partition(b"?")
    if raw_path[:1] != b"/":
        raw_path = _absolute_form(raw_path)
    path = _unquote(raw_path, BadPath) if _PERCENT in raw_path else raw_path
    if not keep_unprintable and not path.decode("utf-8", "replace").isprintable():
        raise Unprintable()
    clean = raw_path if keep_segments else _clean(raw_path)
    if clean != raw_path:
        raise Redirected(clean, raw_query)
    return RequestTarget(path, parse_query(raw_query) if raw_query else {})


#: The parameters of txconsul's own paths that are true if they are present.
_BOOLEANS = frozenset({"cached", "consistent", "delete", "dry-run", "leader", "pretty", "reverse", "stale", "values"})


def without_false(target: RequestTarget) -> RequestTarget:
    """
    Return the target without the boolean parameters that are set to false. This is for txconsul's own paths: on
    Consul's, C{?stale=false} means C{?stale}.

    @raise BadRequest: a value is not empty, true or false.
    """
    query = dict(target.query)
    for name in sorted(_BOOLEANS & query.keys()):
        string = target.get(name)
        try:
            if string and not parse_bool(string):
                del query[name]
        except ValueError:
            raise BadRequest(f"{name}: expected true or false, got {string[:20]!r}") from None
    return RequestTarget(target.path, query)


def _absolute_form(raw: bytes) -> bytes:
    """The path of C{http://host/path}, the form that clients send to proxies."""
    scheme, separator, rest = raw.partition(b"://")
    if not separator or scheme.lower() not in (b"http", b"https"):
        raise BadPath()
    return b"/" + rest.partition(b"/")[2]


def _unquote(raw: bytes, error: type[TxconsulError]) -> bytes:
    """Decode percent escapes. As Python's own escapes, they are decoded many times faster than by C{urllib}."""
    try:
        return raw.replace(b"\\", b"\\\\").replace(b"%", b"\\x").decode("unicode_escape").encode("latin-1")
    except UnicodeDecodeError:
        raise error() from None


def _clean(path: bytes) -> bytes:
    """The path without empty and dot segments. A trailing slash stays, a trailing dot does not."""
    if b"//" not in path and b"/." not in path:
        return path
    cleaned: list[bytes] = []
    segments = path.split(b"/")
    for segment in segments:
        if segment == b"..":
            if cleaned:
                cleaned.pop()
        elif segment not in (b"", b"."):
            cleaned.append(segment)
    tail = b"/" if cleaned and not segments[-1] else b""
    return b"/" + b"/".join(cleaned) + tail


def parse_query(raw: bytes) -> dict[str, list[str]]:
    """
    The values of each parameter.

    @raise BadQuery: the query string is malformed.
    @raise TooManyParameters: it has too many.
    """
    if _SEMICOLON in raw:
        raise BadQuery()
    parts = raw.replace(b"+", b" ").split(b"&", PARAMETERS_MAX)
    if len(parts) > PARAMETERS_MAX:
        raise TooManyParameters()
    parameters: dict[str, list[str]] = {}
    for part in parts:
        if part:
            name, _, value = part.partition(b"=")
            if _PERCENT in part:
                name, value = _unquote(name, BadQuery), _unquote(value, BadQuery)
            values = parameters.setdefault(name.decode("utf-8", "surrogateescape"), [])
            values.append(value.decode("utf-8", "surrogateescape"))
    return parameters


class ReadDefaults(NamedTuple):
    """
    @ivar discovery_max_stale: ns; catalog and health reads without a consistency mode may be stale by up to this.
    @ivar use_cache: whether C{?cached} has an effect.
    @ivar streaming: whether blocking queries for service health are served from a streamed view.
    """

    discovery_max_stale: int = 0
    use_cache: bool = True
    streaming: bool = True


def _parse_duration(string: str, problem: str) -> int:
    """@raise BadRequest: it is not a duration. For a number without a unit, the error says what is missing."""
    try:
        return parse_duration(string)
    except BadDuration as error:
        raise BadRequest(f"{problem}: {error}" if string.isdigit() else problem) from None


def read_wait(target: RequestTarget) -> tuple[int, int]:
    """
    The maximum wait of a blocking query in nanoseconds, and its index; 0 for missing parameters.

    @raise BadRequest: a parameter is malformed.
    """
    wait = index = 0
    if string := target.get("wait"):
        wait = _parse_duration(string, "Invalid wait time")
    if string := target.get("index"):
        try:
            index = parse_decimal_uint(string)
        except ValueError:
            raise BadRequest("Invalid index") from None
    return wait, index


#: The parameters without which a read has the default options.
_OPTIONS = frozenset({"wait", "index", "stale", "consistent", "cached", "max_stale", "filter"})


def read_options(target: RequestTarget, defaults: ReadDefaults) -> QueryOptions:
    """
    The query options of a read.

    @raise BadRequest: a parameter is malformed, or two contradict each other.
    """
    query = target.query
    defaults_to_stale = defaults.discovery_max_stale > 0 and target.path.startswith((b"/v1/catalog", b"/v1/health"))
    if _OPTIONS.isdisjoint(query) and not defaults_to_stale:
        return DEFAULT
    wait, index = read_wait(target)
    stale = "stale" in query
    consistent = "consistent" in query
    cached = "cached" in query and defaults.use_cache
    has_consistency_mode = stale or consistent or cached or "leader" in query
    max_stale = 0
    if string := target.get("max_stale"):
        max_stale = _parse_duration(string, f"Invalid max_stale value {quote_go(string)}")
        if max_stale > 0:
            stale = has_consistency_mode = True
    limits_age = max_stale > 0
    if defaults_to_stale and not has_consistency_mode:
        stale, max_stale = True, defaults.discovery_max_stale
    if stale and consistent:
        raise BadRequest("Cannot specify ?stale with ?consistent, conflicting semantics.")
    if cached and consistent:
        raise BadRequest("Cannot specify ?cached with ?consistent, conflicting semantics.")
    if not (stale or consistent or cached or index or wait or "filter" in query):
        return DEFAULT
    return QueryOptions(
        allow_stale=stale,
        require_consistent=consistent,
        min_query_index=index,
        max_query_time=wait,
        max_stale_duration=max_stale,
        use_cache=cached and not limits_age,  # neither the cache nor a subscription knows how far behind it is
        must_revalidate=limits_age,
        filter=target.get("filter"),
    )


#: A number of at most 64 bits, as Go's Atoi parses it. Longer strings are always out of range.
_SECONDS = re.compile("[+-]?[0-9]{1,30}", re.ASCII)
_INT_END = 2**63


class BadCacheControl(BadRequest):
    """
    An age in a Cache-Control header is not a number. This is checked before the request runs, so the response has no
    index.
    """

    text = "Invalid Cache-Control header."


def cache_control(header: str) -> dict[str, int | bool]:
    """
    The directives of a Cache-Control header that affect reads, as fields of L{QueryOptions}.

    @raise BadCacheControl: an age is not a number.
    """
    directives: dict[str, int | bool] = {}
    for directive in filter(None, header.lower().split(",")):
        name, _, value = directive.strip().partition("=")
        if name == "must-revalidate":
            directives["must_revalidate"] = True
        elif name in ("max-age", "stale-if-error") and "=" in directive:
            if not _SECONDS.fullmatch(value) or not -_INT_END <= (seconds := int(value)) < _INT_END:
                raise BadCacheControl()
            directives["max_age" if name == "max-age" else "stale_if_error"] = max(
                -_INT_END, min(seconds * SECOND, _INT_END - 1)
            )
            if name == "max-age" and seconds == 0:
                directives["must_revalidate"] = True
    return directives


def with_cache_control(options: QueryOptions, header: str) -> QueryOptions:
    """
    The query options with the directives of a Cache-Control header.

    @raise BadCacheControl: an age is not a number.
    """
    directives = cache_control(header)
    return msgspec.structs.replace(options, **directives) if directives else options

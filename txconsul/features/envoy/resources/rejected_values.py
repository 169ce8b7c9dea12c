"""
Finds the values for which Envoy rejects a resource, so that the other services of a listener or a port go on.

Only Envoy knows whether it can load the keys of a JWT provider, and which variables a header may have. Suspected values
are replaced until Envoy accepts the resource. Then they are put back in groups. A value stays replaced only if Envoy
rejects the resource as soon as that value alone is put back.

No replacement allows more than the original: a provider accepts no token, and a header still overwrites the client's.
This works on encoded resources, so that none has to be built twice or kept as a message.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple

from txconsul.connect.proxies.envoy_protobuf import LISTENER, ROUTE, delimited, split_fields
from txconsul.connect.rbac.jwt_requirements import payload_key
from txconsul.features.envoy.resources.resource import Resource, resource_content

#: The numbers of the fields that lead to values, each with the rest of the path. The key for the content of an
#: C{Any} is the end of its type.
type _Paths = dict[int | bytes, _Paths]

#: Envoy needs a key. This one is no point of the curve, so no signature matches it.
_NO_KEYS = b'{"keys":[{"kty":"OKP","crv":"Ed25519","x":"AgAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}]}'
#: The numbers of fields of C{JwtProvider}, and of C{DataSource}.
_LOCAL_JWKS, _FORWARD_PAYLOAD_HEADER = 4, 8
_FILENAME, _INLINE_STRING = 1, 3
#: The numbers of the fields of a value, which is an entry of a map or a C{HeaderValue}, and of an C{Any}.
_NAME, _CONTENT = 1, 2
_TYPE_URL, _PACKED_MESSAGE = 1, 2
#: The numbers of fields of C{FilterChain}, of C{FilterChainMatch}, and of C{VirtualHost}.
_FILTER_CHAIN_MATCH, _SERVER_NAMES = 1, 11
_HOST_NAME, _DOMAINS = 1, 2
_VARIABLE = re.compile(r"%(\w+)(?:\(([^()]*)\))?")
#: A rejection names only one value. After so many rejections, all new values are replaced at once.
_NAMED_ROUNDS_MAX = 8


def _field(message: bytes, *path: int) -> bytes:
    """Return the first field with each of these numbers, one within the other; empty if there is none."""
    for wanted in path:
        message = next((value for number, value, _ in split_fields(message) if number == wanted), b"")
    return message


def _text(message: bytes, *path: int) -> str:
    return _field(message, *path).decode(errors="replace")


def _provider_without_keys(provider: bytes) -> bytes:
    """Return a provider that verifies nothing and stores no claims. It still removes a forged header with claims."""
    keys = delimited(_LOCAL_JWKS, delimited(_INLINE_STRING, _NO_KEYS))
    return keys + delimited(_FORWARD_PAYLOAD_HEADER, _field(provider, _FORWARD_PAYLOAD_HEADER))


class _ValueType(NamedTuple):
    """
    The values in one type of resources. Each is a message with a name and a content.

    @ivar marker: bytes that each value has.
    @ivar replace: returns the replacement of a content.
    @ivar words: returns the texts by which Envoy's reason may name a value.
    @ivar owner: returns the name for a field of the resource, which is a filter chain or a virtual host.
    """

    paths: _Paths
    marker: bytes
    replace: Callable[[bytes], bytes]
    words: Callable[[bytes], list[str]]
    owner: Callable[[bytes], str]
    effect: str


_IN_HTTP_FILTER: _Paths = {4: {b".JwtAuthentication": {1: {}}}}  # typed_config, providers
_IN_NETWORK_FILTER: _Paths = {4: {b".HttpConnectionManager": {5: _IN_HTTP_FILTER}}}  # typed_config, http_filters
_IN_LISTENER: _Paths = {3: {3: _IN_NETWORK_FILTER}}  # filter_chains, filters

_ADDED_HEADER: _Paths = {1: {}}  # header
_IN_WEIGHTED_CLUSTER: _Paths = {4: _ADDED_HEADER, 5: _ADDED_HEADER}
_IN_ROUTE_ACTION: _Paths = {3: {1: _IN_WEIGHTED_CLUSTER}}  # weighted_clusters, clusters
_IN_ROUTE: _Paths = {9: _ADDED_HEADER, 10: _ADDED_HEADER, 2: _IN_ROUTE_ACTION}
_IN_VIRTUAL_HOST: _Paths = {7: _ADDED_HEADER, 10: _ADDED_HEADER, 3: _IN_ROUTE}
_IN_ROUTE_CONFIGURATION: _Paths = {2: _IN_VIRTUAL_HOST}

_TYPES = {
    LISTENER: _ValueType(
        paths=_IN_LISTENER,
        marker=payload_key("").encode(),
        replace=_provider_without_keys,
        words=lambda value: [f"'{_text(value, _NAME)}'", _text(value, _CONTENT, _LOCAL_JWKS, _FILENAME)],
        owner=lambda chain: _text(chain, _FILTER_CHAIN_MATCH, _SERVER_NAMES).partition(".default.")[0] or "its service",
        effect="Envoy cannot load the jwt-provider {name}, so no token of it is accepted for {owners}",
    ),
    ROUTE: _ValueType(
        paths=_IN_ROUTE_CONFIGURATION,
        marker=b"%",
        replace=lambda content: b"-",
        words=lambda value: [
            word for name_and_argument in _VARIABLE.findall(_text(value, _CONTENT)) for word in name_and_argument
        ],
        owner=lambda host: domain if (domain := _text(host, _DOMAINS)) != "*" else _text(host, _HOST_NAME),
        effect='Envoy rejects a variable in the header {name}, so its value is "-" for {owners}',
    ),
}


def _rewrite(message: bytes, paths: _Paths, marker: bytes, change: Callable[[bytes], bytes]) -> bytes:
    """Return a message in which a function has changed each value at the ends of the paths."""
    if not paths:
        return change(message) if marker in _field(message, _CONTENT) else message
    if isinstance(type_name := next(iter(paths)), bytes):
        paths = {_PACKED_MESSAGE: paths[type_name]} if _field(message, _TYPE_URL).endswith(type_name) else {}
    return b"".join(
        delimited(number, _rewrite(inner, paths[number], marker, change))
        if number in paths and marker in inner
        else field
        for number, inner, field in split_fields(message)
    )


def has_replaceable_values(resource: Resource) -> bool:
    """Return whether a resource may have JWT providers, or headers with variables."""
    return resource.type_url in _TYPES and _TYPES[resource.type_url].marker in resource.data


class ValueSearch:
    """
    The search in one resource of one Envoy.

    @ivar original: the resource with all its values.
    """

    def __init__(self, original: Resource) -> None:
        self._type = _TYPES[original.type_url]
        #: The values that Envoy has rejected alone, and has not accepted since.
        self._rejected: set[bytes] = set()
        #: The groups of replaced values that will be put back, and the group that is put back now.
        self._waiting: list[list[bytes]] = []
        self._tried: list[bytes] = []
        #: The values in each field of the resource, and the latest replacements of fields. Most survive a change.
        self._values: dict[bytes, list[bytes]] = {}
        self._replaced: dict[bytes, tuple[set[bytes], bytes]] = {}
        self._read(original)

    def change(self, original: Resource) -> None:
        """Continue with a new configuration. Providers are tried again, since their files may be there now."""
        is_idle = not self.is_running()
        if is_idle and original.type_url == LISTENER:
            self._waiting = [[value] for value in sorted(self._rejected)]
        if original.version != self.original.version:
            self._read(original)
        elif is_idle and self._is_accepted:
            self._try_next()

    def accepted(self) -> None:
        """Note that Envoy has accepted the result of L{resource}."""
        self._is_accepted = True
        self._rejected.difference_update(self._tried)
        self._try_next()

    def rejected(self, reason: str, earlier: bytes, *, guesses: bool) -> bool:
        """
        Note that Envoy has rejected the result of L{resource}, and return whether there is another one to try.

        @param earlier: the last version that Envoy has accepted. Its values are suspected last.
        @param guesses: whether to suspect values although the reason names none.
        """
        if self._tried:
            if half := len(self._tried) // 2:
                self._waiting += [self._tried[half:], self._tried[:half]]
            else:
                self._rejected.update(self._tried)
            self._try_next()
            return True
        self._is_accepted = False
        suspects = sorted(self._owners.keys() - self._withheld())
        padded = f" {' '.join(reason.split())} "
        named = [value for value in suspects if any(word and f" {word} " in padded for word in self._type.words(value))]
        if not (named or (suspects and guesses)):
            return False
        if named and len(self._waiting) < _NAMED_ROUNDS_MAX:
            suspects = named
        self._waiting.append([value for value in suspects if value not in earlier] or suspects)
        return True

    def is_running(self) -> bool:
        """Return whether the search needs Envoy's response to the result of L{resource}."""
        return bool(self._waiting or self._tried)

    def is_needed(self) -> bool:
        """Return whether any value is replaced or being tried."""
        return bool(self._rejected) or self.is_running()

    def resource(self) -> Resource:
        """Return the resource that Envoy should get now."""
        withheld, original = self._withheld(), self.original
        if not withheld:
            return original
        content = b"".join([self._without(field, withheld.intersection(self._values[field])) for field in self._fields])
        return original.with_content(content)

    def problems(self) -> list[str]:
        """Return a sentence for each rejected value. It has names, but no content."""
        return [
            self._type.effect.format(name=_text(value, _NAME), owners=", ".join(sorted(self._owners[value])))
            for value in sorted(self._rejected)
        ]

    def _read(self, original: Resource) -> None:
        """Find the values of a new version. It is first sent without the suspected ones, so that it applies at once."""
        self.original, self._is_accepted = original, False
        known, self._values = self._values, {}
        self._fields: list[bytes] = []
        self._owners: dict[bytes, set[str]] = {}
        for _, inner, field in split_fields(resource_content(original)):
            self._fields.append(field)
            self._values[field] = known[field] if field in known else self._values_in(field)
            for value in self._values[field]:
                self._owners.setdefault(value, set()).add(self._type.owner(inner))
        self._replaced = {field: replacement for field, replacement in self._replaced.items() if field in self._values}
        self._rejected.intersection_update(self._owners)
        groups = [[value for value in group if value in self._owners] for group in (*self._waiting, self._tried)]
        self._waiting, self._tried = [*filter(None, groups)], []

    def _values_in(self, field: bytes) -> list[bytes]:
        values = []

        def note(value: bytes) -> bytes:
            values.append(value)
            return value

        _rewrite(field, self._type.paths, self._type.marker, note)
        return values

    def _without(self, field: bytes, values: set[bytes]) -> bytes:
        def replace(value: bytes) -> bytes:
            if value not in values:
                return value
            content = self._type.replace(_field(value, _CONTENT))
            return delimited(_NAME, _field(value, _NAME)) + delimited(_CONTENT, content)

        if not values:
            return field
        replaced_values, rewritten = self._replaced.get(field, (None, b""))
        if replaced_values != values:
            rewritten = _rewrite(field, self._type.paths, self._type.marker, replace)
            self._replaced[field] = values, rewritten
        return rewritten

    def _withheld(self) -> set[bytes]:
        return self._rejected.union(*self._waiting).difference(self._tried)

    def _try_next(self) -> None:
        self._tried = self._waiting.pop() if self._waiting else []

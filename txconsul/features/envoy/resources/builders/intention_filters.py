"""
The HTTP filters that apply intentions, also to connections that were opened before a change.

Envoy drains the connections of a filter chain that changes, and until they end they keep its old filters. So the rules
are not in the chain. They are resources of their own (ECDS), which Envoy replaces in all chains that name them.

Rules apply at the start of a request, so only a drain ends the WebSocket or gRPC stream of a denied caller. To cause
that drain, the chain's metadata has a digest of the rules. The digest is not in the names of the resources, so all
chains that differ only in it share their resources, however often the rules change.

Such a filter has the name of its resource, and in Envoy 1.36 so have its statistics. But users' routes, extensions and
dashboards rely on the name C{envoy.filters.http.rbac}. So a chain's two resources have only I{shadow rules}, which
refuse nothing and write their result to the request's metadata. A constant filter with the usual name follows them. It
denies each request that they have not both allowed, also if Envoy lacks a resource.

Some rules need more of their chain, such as a filter that verifies tokens. So the names of the resources contain
L{ChainFeatures}. While an old chain drains, Envoy still subscribes to its names, and these show whether it can enforce
today's rules. If it cannot, its first resource keeps the last rules. Its second resource, which otherwise allows
everything, then gets what can be denied without those features. None of this needs state in the agent.

Source: Envoy's documentation of the extension configuration discovery service, and of role based access control.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from functools import cache
from typing import NamedTuple

from txconsul.connect.proxies.envoy_protobuf import FILTER, URLS, Message, declare, encode, prebuilt, typed
from txconsul.connect.rbac.jwt_requirements import metadata_condition
from txconsul.features.envoy.resources.builders.config_source import config_source
from txconsul.features.envoy.resources.builders.path_normalization import dot_segment_filter
from txconsul.features.envoy.resources.call_log import COUNTER
from txconsul.features.envoy.resources.output import Output

declare("""
HttpFilter: 5 config_discovery ExtensionConfigSource
ExtensionConfigSource: 1 config_source ConfigSource, 2 default_config Any, 4 type_urls *
HttpRBAC: 2 shadow_rules Rules, 3 shadow_rules_stat_prefix
Principal: 13 sourced_metadata SourcedMetadata
SourcedMetadata: 1 metadata_matcher MetadataMatcher
""")

#: The name of the filter that refuses requests. It is also the namespace of the metadata.
RBAC = "envoy.filters.http.rbac"
#: The namespace of a filter chain's metadata with the digest of its rules.
_CHAIN_NAMESPACE = "txconsul.intentions"
#: The first words of the names of a chain's two resources.
_INTENTIONS, _LATER_DENIES = "intentions", "later_denies"
#: Rules write their result under that word, but those with permissions under another. That turns on the filter for dot
#: segments.
_WITH_PERMISSIONS = {_INTENTIONS: "permissions", _LATER_DENIES: "later_permissions"}
_ALLOW_ALL: Message = {"action": "DENY"}
_DENY_ALL: Message = {"action": "ALLOW"}
#: A new listener waits for its resources without a time limit. If one is removed, its filter writes no result.
_SOURCE = prebuilt(
    "ExtensionConfigSource",
    {"config_source": config_source(0), "default_config": typed("HttpRBAC"), "type_urls": [URLS["HttpRBAC"]]},
)


class ChainFeatures(NamedTuple):
    """
    The parts of a filter chain on which rules can depend. Each is a L{digest}, or empty if the chain lacks that part.

    @ivar service: at a terminating gateway, the name of the service; empty at a sidecar.
    @ivar normalization: of paths and headers.
    @ivar providers: the JWT providers.
    @ivar peers: those whose certificates the chain accepts.
    """

    service: str
    normalization: str
    providers: str
    peers: str

    def can_enforce(self, current: ChainFeatures, *, has_permissions: bool) -> bool:
        """Return whether this chain can enforce the rules that were made for the current one."""
        return (
            (self.normalization == current.normalization or not has_permissions)
            and current.providers in ("", self.providers)
            and self.peers in ("", current.peers)  # the rules no longer restrict a peer that has been removed
        )

    def resource_name(self, word: str) -> str:
        """Return the name of one of the chain's resources."""
        return "~".join((word, *self))


def digest(*parts: bytes) -> str:
    """Return a short text that is the same in every process for the same parts; empty for no parts."""
    hashed = b"".join([len(part).to_bytes(4) + part for part in parts])
    return hashlib.blake2b(hashed, digest_size=6).hexdigest() if parts else ""


def chain_metadata(rules: Message) -> Message:
    """Return the metadata of a filter chain. It changes with the rules, so that Envoy then drains the chain."""
    return {"filter_metadata": {_CHAIN_NAMESPACE: {"digest": digest(encode("Rules", rules))}}}


def chains_by_service(names: Iterable[str]) -> dict[str, list[ChainFeatures]]:
    """Return the filter chains that have resources with these names. Other names are ignored."""
    found: dict[str, list[ChainFeatures]] = {}
    for chain in sorted({*filter(None, map(_features_in, names))}):
        found.setdefault(chain.service, []).append(chain)
    return found


def _features_in(name: str) -> ChainFeatures | None:
    """Return the features in the name of a chain's resource; None for any other name."""
    word, _, rest = name.partition("~")
    parts = rest.rsplit("~", len(ChainFeatures._fields) - 1)
    is_ours = word in (_INTENTIONS, _LATER_DENIES) and len(parts) == len(ChainFeatures._fields)
    return ChainFeatures(*parts) if is_ours else None


def intention_filters(out: Output, chain: ChainFeatures, observers: Iterable[Message] = ()) -> list[Message]:
    """
    Return the HTTP filters that apply intentions. L{add_rules} adds the resources that they name.

    @param observers: filters that see the result before a request is refused.
    """
    names = map(chain.resource_name, (_INTENTIONS, _LATER_DENIES))
    shadow_filters = [{"name": name, "config_discovery": _SOURCE} for name in names]
    return [*shadow_filters, *observers, _enforcing_filter(out.options.has_sourced_metadata)]


@cache
def _enforcing_filter(has_sourced_metadata: bool) -> Message:
    """Return the filter that denies a request unless both resources of its chain have allowed it."""
    by_resource = [{"or_ids": {"ids": _allowed_by(words, has_sourced_metadata)}} for words in _WITH_PERMISSIONS.items()]
    policy = {"permissions": [{"any": True}], "principals": [{"and_ids": {"ids": by_resource}}]}
    rules = {"action": "ALLOW", "policies": {"consul-intentions": policy}}
    return prebuilt("HttpFilter", {"name": RBAC, "typed_config": typed("HttpRBAC", rules=rules)})


@cache
def permissions_guard(has_sourced_metadata: bool) -> Message:
    """
    Return the filter that denies paths which could evade permissions. Each chain with normalization has it, even before
    the first permission.
    """
    without_permissions = {"and_ids": {"ids": _allowed_by(_WITH_PERMISSIONS, has_sourced_metadata)}}
    return prebuilt("HttpFilter", dot_segment_filter({"not_id": without_permissions}))


def _allowed_by(words: Iterable[str], has_sourced_metadata: bool) -> list[Message]:
    """Return a principal for each word, which matches if the shadow rules with that word have allowed the request."""
    allowed = {"string_match": {"exact": "allowed"}}
    principals = [metadata_condition(RBAC, [f"{word}_shadow_engine_result"], allowed) for word in words]
    if has_sourced_metadata:
        return [{"sourced_metadata": {"metadata_matcher": principal["metadata"]}} for principal in principals]
    return principals


def start_of_filter(filters: list[Message], position: int) -> int:
    """Return the position of a filter, or of the shadow rules that belong to it. No filter may come between them."""
    while position and ((name := filters[position - 1].get("name", "")) == COUNTER or _features_in(name)):
        position -= 1
    return position


def add_rules(out: Output, chain: ChainFeatures, rules: Message, *, has_permissions: bool) -> None:
    """Add the resources for a chain that can enforce these rules."""
    _add_resource(out, chain, _INTENTIONS, rules, has_permissions)
    _add_resource(out, chain, _LATER_DENIES, _ALLOW_ALL, False)


def add_later_denies(
    out: Output, chain: ChainFeatures, rules: Message = _DENY_ALL, *, has_permissions: bool = False
) -> None:
    """Let an old chain keep its last rules, and also deny all that these rules deny."""
    out.keep(FILTER, chain.resource_name(_INTENTIONS))
    _add_resource(out, chain, _LATER_DENIES, rules, has_permissions)


def _add_resource(out: Output, chain: ChainFeatures, word: str, rules: Message, has_permissions: bool) -> None:
    name, result = chain.resource_name(word), _WITH_PERMISSIONS[word] if has_permissions else word
    config = typed("HttpRBAC", shadow_rules=rules, shadow_rules_stat_prefix=f"{result}_")
    # An error must be raised here, and cost the chain. A listener would wait for ever for a resource that is left out.
    out.add(FILTER, prebuilt("FilterConfig", {"name": name, "typed_config": config}), authorizes=True)

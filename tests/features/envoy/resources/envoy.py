"""Envoy's side of the xDS protocol, as observed with a real Envoy."""

from collections.abc import Callable, Sequence
from typing import Any

from tests.features.envoy.resources.reading import pieces
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, FILTER, LISTENER, ROUTE, SECRET, encode_message

#: The dependent resources for each type.
_WITHIN = {CLUSTER: ENDPOINT, LISTENER: ROUTE}


class Envoy:
    """
    An Envoy that accepts everything. A cluster is only accepted with its endpoints and secrets. It keeps the
    rules of old filter chains until L{end_drain}.

    @ivar has: its resources by type and name; None for those that must be sent again.
    @ivar received: the types that it received, in order.
    """

    def __init__(self, say: Callable[[bytes], object], id: str = "", listeners: dict[str, str] | None = None) -> None:
        """
        @param say: is called with each C{DeltaDiscoveryRequest}.
        @param listeners: the versions that it has from an earlier stream.
        """
        self._say = say
        self.has: dict[str, dict[str, Any]] = {url: {} for url in (CLUSTER, ENDPOINT, FILTER, LISTENER, ROUTE, SECRET)}
        self.received: list[str] = []
        self._nonce = ""
        self._awaited: set[str] = set()
        self.has[LISTENER] = {name: {"name": "earlier"} for name in listeners or ()}
        for url in _WITHIN:
            self.say(url, node={"id": id}, initial_resource_versions=listeners if url == LISTENER else None)

    def resume_secrets(self, names: Sequence[str]) -> None:
        """Subscribe again to secrets that it has from an earlier stream."""
        self.has[SECRET] = {name: {"name": "earlier"} for name in names}
        self.say(SECRET, resource_names_subscribe=[*names], initial_resource_versions=dict.fromkeys(names, "old"))

    def end_drain(self) -> None:
        """Unsubscribe from the rules that only old filter chains name."""
        away = sorted(self.has[FILTER].keys() - {*rule_names(self.has[LISTENER])})
        self.has[FILTER] = {name: one for name, one in self.has[FILTER].items() if name not in away}
        self.say(FILTER, resource_names_unsubscribe=away)

    def say(self, url: str, **fields: Any) -> None:
        """Send a request."""
        self._say(encode_message("DeltaDiscoveryRequest", type_url=url, **fields))

    def hear(self, response: bytes) -> None:
        """Accept a response, request the dependent resources, and acknowledge it."""
        url, found, gone, nonce = pieces(response)
        self.received.append(url)
        if url in _WITHIN:
            self._forget(_WITHIN[url], found, [self.has[url].pop(name) for name in gone])
        self.has[url].update(found)
        if url in (FILTER, SECRET):
            self.has[url] |= {name: None for name in gone if name in self.has[url]}
        if url in _WITHIN:
            self._subscribe_to_secrets()
        if url == LISTENER and (new := sorted({*rule_names(found)} - self.has[FILTER].keys())):
            self.has[FILTER] |= dict.fromkeys(new)
            self.say(FILTER, resource_names_subscribe=new)
        if url == CLUSTER:
            lacking = [name for name in _secrets(found) if self.has[SECRET][name] is None]
            self._nonce, self._awaited = nonce, {*_belonging(found), *lacking}
        else:
            self.say(url, response_nonce=nonce)
            if url in (ENDPOINT, SECRET):
                self._awaited.difference_update(found, gone)
        if self._nonce and not self._awaited:
            self.say(CLUSTER, response_nonce=self._nonce)
            self._nonce = ""

    def _subscribe_to_secrets(self) -> None:
        """Envoy keeps a secret while any cluster or listener names it."""
        has, named = self.has[SECRET], dict.fromkeys(_secrets([self.has[CLUSTER], self.has[LISTENER]]))
        if {"name": "earlier"} in self.has[LISTENER].values():
            named |= has
        new, away = [name for name in named if name not in has], [name for name in has if name not in named]
        self.has[SECRET] = {name: has.get(name) for name in named}
        if new or away:
            self.say(SECRET, resource_names_subscribe=new, resource_names_unsubscribe=away)

    def _forget(self, within: str, found: dict[str, Any], gone: list[Any]) -> None:
        """Dependent resources become invalid. They are requested if they never were."""
        own, away, has = _belonging(found), _belonging({one["name"]: one for one in gone}), self.has[within]
        new = [name for name in own if name not in has]
        has |= dict.fromkeys(own)
        for name in away:
            has.pop(name, None)
        if new or away:
            self.say(within, resource_names_subscribe=new, resource_names_unsubscribe=away)


def rule_names(inside: Any) -> list[str]:
    """Return the names of the HTTP filters whose configuration is a resource, at any depth."""
    if isinstance(inside, dict):
        return [inside["name"]] if "config_discovery" in inside else rule_names([*inside.values()])
    return [name for value in inside for name in rule_names(value)] if isinstance(inside, list) else []


def _secrets(inside: Any) -> list[str]:
    """Return the names of the secrets from this stream, at any depth."""
    if isinstance(inside, dict):
        return [inside["name"]] if "ads" in inside.get("sds_config", ()) else _secrets([*inside.values()])
    return [name for value in inside for name in _secrets(value)] if isinstance(inside, list) else []


def _belonging(found: dict[str, Any]) -> list[str]:
    """Return the names of endpoints that clusters need, and of routes that listeners need."""
    routes = [
        one["typed_config"]["rds"]["route_config_name"]
        for listener in found.values()
        for chain in (*listener.get("filter_chains", ()), listener.get("default_filter_chain", {}))
        for one in chain.get("filters", ())
        if "rds" in one["typed_config"]
    ]
    return [*routes, *(name for name, one in found.items() if one.get("type") == "EDS")]

"""
The incremental variant of Envoy's discovery protocol (delta xDS), which sends only changed resources.

A pure core: it receives requests and resources, and returns the responses. A resource is sent again only when it has
changed or when Envoy subscribes to it again. A cluster is followed by its endpoints, and a listener by its routes,
because Envoy drops them together. Listeners wait until Envoy has accepted their clusters.

Envoy may reject a whole response if one resource is invalid. Then its resources are sent again in two halves, until the
invalid one is alone. That one is sent again with the next configuration, or when Envoy subscribes to it.

Listeners that apply intentions must never be out of date. Their changes do not wait for clusters. If Envoy rejects one,
it would keep the earlier version, so the listener is removed.

Source: Envoy's "xDS REST and gRPC protocol", incremental xDS.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

from txconsul.errors import BadRequest
from txconsul.xds.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE, encode_message

#: By type and name.
Resources = Mapping[str, Mapping[str, bytes]]

#: The most names to which one Envoy may subscribe. It subscribes to names that it has received, a few for each
#: upstream.
NAMES_MAX = 65_536

#: The order of the types. Clusters are removed last, when nothing refers to them any more.
_ORDER = (CLUSTER, ENDPOINT, LISTENER, ROUTE)
#: The types of dependent resources.
_WITHIN = {CLUSTER: ENDPOINT, LISTENER: ROUTE}
#: The version of a resource that does not exist.
_ABSENT = ""
#: The version after a refused response: Envoy may have the resource or not.
_UNKNOWN = "?"
#: The wildcard for all resources of a type.
_ALL = "*"


class _Piece(NamedTuple):
    version: str
    data: bytes


class _Kind:
    """
    The state of one type of resources in Envoy.

    @ivar names: its subscriptions; C{*} stands for all.
    @ivar known: the versions that it has, by name.
    @ivar pending: the nonce of the unanswered response, or empty.
    @ivar sent: the names in the latest response, removed ones first.
    @ivar retries: the names of rejected responses, in groups to send one after the other, starting with the last.
    @ivar refused: the resources that Envoy rejected, which are not sent again until the configuration changes.
    @ivar is_answered: whether there was a response.
    """

    def __init__(self, names: set[str], known: dict[str, str]) -> None:
        self.names = names
        self.known = known
        self.pending = ""
        self.sent: list[str] = []
        self.retries: list[list[str]] = []
        self.refused: set[str] = set()
        self.is_answered = False

    def subscribe(self, names: Iterable[str]) -> None:
        """Subscribe to resources. Each must be sent, even if Envoy has it already."""
        self.names.update(names)
        self.forget(names)

    def unsubscribe(self, names: Iterable[str]) -> None:
        """Stop sending these resources; Envoy drops them."""
        self.names.difference_update(names)
        self.forget(names)

    def forget(self, names: Iterable[str]) -> None:
        """Record that Envoy no longer has these resources."""
        for name in names:
            self.known.pop(name, None)
            self.refused.discard(name)

    def next_batch(self, names: list[str]) -> list[str]:
        """Of the names that must be sent, return those for the next response."""
        while self.retries:
            retried = {*self.retries.pop()}
            if batch := [name for name in names if name in retried]:
                return batch
        return names


class Deltas:
    """The state of one Envoy."""

    def __init__(self) -> None:
        self._kinds: dict[str, _Kind] = {}
        self._there: dict[str, dict[str, _Piece]] = {}
        self._authorizing: Collection[str] = ()
        self._nonce = 0

    def change(self, resources: Resources, authorizing: Collection[str] = ()) -> None:
        """
        Set the resources that Envoy should have.

        @param authorizing: the names of the listeners that apply intentions.
        """
        self._authorizing = authorizing
        self._there = {
            url: {name: _Piece(hashlib.blake2b(data, digest_size=8).hexdigest(), data) for name, data in some.items()}
            for url, some in resources.items()
        }
        for kind in self._kinds.values():
            kind.refused.clear()

    def has_earlier_listeners(self) -> bool:
        """Whether Envoy has listeners from an earlier stream, and none were sent on this one."""
        kind = self._kinds.get(LISTENER)
        return kind is not None and bool(kind.known) and not kind.is_answered

    def handle_request(self, request: Any) -> str:
        """
        Handle a request. Unsupported types of resources are ignored.

        @param request: a C{DeltaDiscoveryRequest}.
        @return: why Envoy refused the last response; empty if it did not.
        @raise BadRequest: too many subscriptions.
        """
        url, subscriptions = request.type_url, [*request.resource_names_subscribe]
        if url not in _ORDER:
            return ""
        kind = self._kinds.get(url)
        if kind is None:
            had = dict(request.initial_resource_versions)
            if url in _WITHIN and not subscriptions:
                subscriptions = [_ALL]
            kind = self._kinds[url] = _Kind(set() if _ALL in subscriptions else set(had), had)
        is_refusal = request.HasField("error_detail")
        if kind.pending and request.response_nonce == kind.pending:
            kind.pending = ""
            if is_refusal:
                self._on_rejection(url, kind)
        kind.unsubscribe(request.resource_names_unsubscribe)
        kind.subscribe(subscriptions)
        if len(kind.names) + len(kind.known) > 2 * NAMES_MAX:
            raise BadRequest(f"more than {NAMES_MAX} resources")
        return str(request.error_detail.message) or "no reason given" if is_refusal else ""

    def _on_rejection(self, url: str, kind: _Kind) -> None:
        """Envoy rejected the latest response."""
        versions = {name: kind.known.get(name) for name in kind.sent}
        kind.known |= dict.fromkeys(kind.sent, _UNKNOWN)
        if len(kind.sent) > 1:
            half = len(kind.sent) // 2
            kind.retries += [kind.sent[half:], kind.sent[:half]]
            return
        for name, version in versions.items():
            present = self._there.get(url, {}).get(name)
            if present is not None and version not in (None, present.version):
                continue  # it has changed meanwhile
            if present is not None and url == LISTENER and name in self._authorizing:
                del self._there[url][name]
            else:
                kind.refused.add(name)

    def next(self) -> bytes | None:
        """The next C{DeltaDiscoveryResponse}; None if Envoy is up to date, or has to respond first."""
        for url in _ORDER if self._there else ():
            if url == LISTENER and (self._awaits_ack(CLUSTER) or self._awaits_ack(ENDPOINT)):
                return self._changes(LISTENER, removing=True, urgent=True)
            message = self._changes(url, removing=url == LISTENER)
            if message is not None:
                return message
        return self._changes(CLUSTER, removing=True) if self._there else None

    def _awaits_ack(self, url: str) -> bool:
        """Whether there is an unanswered response. Envoy accepts a cluster only when it has its endpoints as well."""
        return url in self._kinds and bool(self._kinds[url].pending)

    def _changes(self, url: str, *, removing: bool, urgent: bool = False) -> bytes | None:
        """@param urgent: only removals, and changes of listeners that apply intentions."""
        kind = self._kinds.get(url)
        if kind is None or kind.pending:
            return None
        there = self._there.get(url, {})
        takes_all = _ALL in kind.names
        names = there if takes_all else sorted(kind.names & there.keys())
        changed = {
            name: there[name]
            for name in names
            if kind.known.get(name) != there[name].version and name not in kind.refused
        }
        # Envoy waits for each subscribed name until it receives the resource or the information that there is none.
        gone = [name for name in sorted(kind.names - there.keys() - {_ALL}) if kind.known.get(name) != _ABSENT]
        if takes_all and removing:
            gone += sorted(kind.known.keys() - there.keys() - kind.names)
        gone = [name for name in gone if name not in kind.refused]
        due = [*gone, *changed]
        if urgent:
            due = [*gone, *(name for name in changed if name in self._authorizing and name in kind.known)]
        due = kind.next_batch(due)
        # It also waits for the first response to a wildcard, even if there are no resources.
        if not due and (urgent or kind.is_answered or not takes_all):
            return None
        gone = [name for name in due if name not in changed]
        changed = {name: changed[name] for name in due if name in changed}
        for name in gone:
            if name in kind.names:
                kind.known[name] = _ABSENT
            else:
                del kind.known[name]
        kind.known |= {name: piece.version for name, piece in changed.items()}
        kind.sent = due
        kind.is_answered = True
        self._forget_within(url, changed)
        self._nonce += 1
        kind.pending = f"{self._nonce:08x}"
        return encode_message(
            "DeltaDiscoveryResponse",
            type_url=url,
            nonce=kind.pending,
            resources=[
                {"name": name, "version": piece.version, "resource": {"type_url": url, "value": piece.data}}
                for name, piece in changed.items()
            ],
            removed_resources=gone,
        )

    def _forget_within(self, url: str, changed: Mapping[str, _Piece]) -> None:
        """
        Endpoints have the name of their cluster. The name of a listener starts with that of its routes; at an ingress
        gateway, it ends with it.
        """
        within = self._kinds.get(_WITHIN.get(url, ""))
        if within is not None:
            within.forget(changed)
            within.forget([name.partition(":")[0] for name in changed])
            within.forget([name.rpartition(":")[2] for name in changed])

"""
The incremental variant of Envoy's discovery protocol (delta xDS), which sends only changed resources.

A pure core: it receives requests and resources, and returns the responses. A resource is sent again only when it has
changed or when Envoy subscribes to it again. A cluster is followed by its endpoints, and a listener by its routes,
because Envoy drops them together. Listeners wait until Envoy has accepted their clusters. Secrets wait for nothing,
since Envoy accepts no cluster and opens no listener without them.

No request may meet a cluster that is not ready, or gone. Envoy uses an aggregate cluster at once, so one that replaces
a cluster waits until Envoy has accepted its members. A cluster is removed when Envoy has accepted all else.

Envoy may reject a whole response if one resource is invalid. Then its resources are sent again in two halves, until the
invalid one is alone. That one is sent again with the next configuration, or when Envoy subscribes to it.

Listeners that apply intentions must never be out of date. Their changes, and the routes that these need, do not wait
for clusters. If Envoy rejects one, it would keep the earlier version, so the listener is removed. So is one with
an extension that can refuse traffic.

The removal of a listener does not wait for clusters either. But a gateway's TCP listener is named after its service, so
with another service it is a new listener. Envoy keeps the port open only if one response has both the removal and the
new listener. So both wait for the clusters, until the caller ends that with L{Deltas.is_replacement_overdue}.

The rules for HTTP are resources of their own (see L{txconsul.features.envoy.resources.builders.intention_filters}),
which wait for nothing. Without them a filter chain denies all requests, so rejected rules are removed. No other rules
are ever removed: Envoy unsubscribes from them when their last filter chain has drained.

A rejected listener is first sent without optional access logs, since their file or format may be the cause. JWT
providers and headers that Envoy rejects are replaced: see L{txconsul.features.envoy.resources.rejected_values}.

Source: Envoy's "xDS REST and gRPC protocol", incremental xDS.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from txconsul.connect.proxies.admin_address import METADATA_KEY
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, FILTER, LISTENER, ROUTE, SECRET, encode_message
from txconsul.errors import BadRequest
from txconsul.features.envoy.resources.access_logs import LogSearch
from txconsul.features.envoy.resources.rejected_values import ValueSearch, has_replaceable_values
from txconsul.features.envoy.resources.resource import Resource, Resources
from txconsul.features.envoy.resources.without_ipv6 import NO_IPV6, without_ipv6
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.protobuf import declare_messages, parse_message

#: The most names to which one Envoy may subscribe. It subscribes to names that it has received, a few for each
#: upstream.
NAMES_MAX = 65_536
#: The most bytes of a request's C{Node}. Most of Envoy's are the list of its extensions, which needs far less.
NODE_BYTES_MAX = 512 << 10

#: The order of the types. Clusters are removed last, when nothing refers to them any more.
_ORDER = (SECRET, FILTER, CLUSTER, ENDPOINT, LISTENER, ROUTE)
#: The types of dependent resources.
_WITHIN = {CLUSTER: ENDPOINT, LISTENER: ROUTE}
#: The types of resources that are removed after a rejection, if they restrict access.
_GUARDS = (FILTER, LISTENER)
#: The version of a resource that does not exist.
_ABSENT = ""
#: The version after a refused response: Envoy may have the resource or not.
_UNKNOWN = "?"
#: The wildcard for all resources of a type.
_ALL = "*"
#: The most parts that colons separate in an IPv6 address with a port.
_ADDRESS_PARTS_MAX = 10

_REQUEST = declare_messages(
    "envoy",
    """
DeltaDiscoveryRequest: 1 node Node, 2 type_url, 3 resource_names_subscribe *, 4 resource_names_unsubscribe *, \
5 initial_resource_versions map, 6 response_nonce, 7 error_detail Status
Status: 1 code int32, 2 message
Node: 1 id, 2 cluster, 3 metadata Struct, 8 user_agent_build_version BuildVersion, 9 extensions bytes*
BuildVersion: 1 version SemanticVersion
SemanticVersion: 1 major_number int32, 2 minor_number int32, 3 patch int32
""",
)["DeltaDiscoveryRequest"]
#: The same message, for counting its parts. It has no maps, which take long to build.
_UNDECODED_REQUEST = declare_messages(
    "envoy", "UndecodedRequest: 1 node bytes*, 3 subscribed bytes*, 4 unsubscribed bytes*, 5 versions bytes*"
)["UndecodedRequest"]


def envoy_version(node: Any) -> str:
    """The version in Envoy's C{Node}, such as C{1.40.2}; empty if it has none."""
    version = node.user_agent_build_version.version
    return f"{version.major_number}.{version.minor_number}.{version.patch}" if version.major_number > 0 else ""


def named_admin_address(node: Any) -> str:
    """Return the address of the admin interface in the metadata of Envoy's C{Node}; empty if it has none."""
    value = node.metadata.fields.get(METADATA_KEY)
    return "" if value is None else str(value.string_value)


def read_request(data: bytes) -> Any:
    """
    Decode a C{DeltaDiscoveryRequest}.

    @raise BadRequest: it is malformed, or has too many parts.
    """
    try:
        if len(data) > 2 * NAMES_MAX:  # each name has at least two bytes
            _check_size(parse_message(_UNDECODED_REQUEST, data))
        return parse_message(_REQUEST, data)
    except BadMessage as error:
        raise BadRequest(str(error)) from None


def _check_size(request: Any) -> None:
    """Raise L{BadRequest} if an undecoded request has too many names, or too large a node."""
    if max(map(len, (request.subscribed, request.unsubscribed, request.versions))) > NAMES_MAX:
        raise BadRequest(f"more than {NAMES_MAX} resources")
    if len(request.node) > NAMES_MAX or sum(map(len, request.node)) > NODE_BYTES_MAX:  # protobuf merges repeated nodes
        raise BadRequest(f"a node of more than {NODE_BYTES_MAX} bytes")


class _Kind:
    """
    The state of one type of resources in Envoy.

    @ivar names: its subscriptions; C{*} stands for all.
    @ivar known: the versions that it has, by name.
    @ivar pending: the nonce of the unanswered response, or empty.
    @ivar sent: the names in the latest response, removed ones first; C{sent_resources}: its resources.
    @ivar retries: the names of rejected responses, in groups to send one after the other, starting with the last.
    @ivar refused: the resources that Envoy rejected, which are not sent again until the configuration changes.
    @ivar unaccepted: the resources that were refused, until Envoy accepts or drops them. They stay during a retry.
    @ivar is_answered: whether there was a response.
    @ivar is_current: whether it is known that there is nothing to send.
    """

    def __init__(self, names: set[str], known: dict[str, str]) -> None:
        self.names = names
        self.known = known
        self.pending = ""
        self.sent: list[str] = []
        self.sent_resources: list[Resource] = []
        self.retries: list[list[str]] = []
        self.refused: set[str] = set()
        self.unaccepted: set[str] = set()
        self.is_answered = False
        self.is_current = False

    def subscribe(self, names: Iterable[str]) -> None:
        """Subscribe to resources. Each must be sent, even if Envoy has it already."""
        self.names.update(names)
        self.forget(names)

    def unsubscribe(self, names: Iterable[str]) -> None:
        """Stop sending these resources; Envoy drops them."""
        self.names.difference_update(names)
        self.unaccepted.difference_update(names)
        self.forget(names)

    def forget(self, names: Iterable[str]) -> None:
        """Record that Envoy no longer has these resources."""
        for name in names:
            self.known.pop(name, None)
            self.refused.discard(name)
            self.is_current = False

    def retry_refused(self) -> None:
        """Send the rejected resources again."""
        self.is_current &= not self.refused
        self.refused.clear()

    def next_batch(self, names: list[str]) -> list[str]:
        """Of the names that must be sent, return those for the next response."""
        while self.retries:
            retried = {*self.retries.pop()}
            if batch := [name for name in names if name in retried]:
                return batch
        return names


class Deltas:
    """
    The state of one Envoy.

    @ivar earlier_secrets: the names of those that it still has from an earlier stream.
    @ivar earlier_clusters: the names of those that it had when this stream began.
    @ivar keeps_ports_open: whether a removed listener waits for a new one with its address.
    @ivar is_replacement_overdue: whether the L{replaced_listeners} no longer wait for clusters.
    """

    def __init__(self) -> None:
        self.earlier_secrets: frozenset[str] = frozenset()
        self.earlier_clusters: list[str] = []
        self.keeps_ports_open = False
        self.is_replacement_overdue = False
        self._kinds: dict[str, _Kind] = {}
        self._there: dict[str, Mapping[str, Resource]] = {}
        self._nonce = 0
        #: The names of the endpoints that the latest response with clusters needs.
        self._warming: list[str] = []
        #: The rejected listeners that are sent without some access logs, by name.
        self._replacements: dict[str, LogSearch] = {}
        #: By type and name: the searches for rejected values, and the last accepted resources with such values.
        self._searches: dict[tuple[str, str], ValueSearch] = {}
        self._accepted: dict[tuple[str, str], bytes] = {}
        #: The listeners and rules that were removed after a rejection.
        self._closed: set[str] = set()
        self._lacks_ipv6 = False

    def change(self, resources: Resources) -> bool:
        """
        Set the resources that Envoy should have.

        @return: whether they differ from the previous ones.
        """
        if self._replacements:
            listeners = resources.get(LISTENER, {})
            self._replacements = {
                name: logs for name, logs in self._replacements.items() if listeners.get(name) == logs.original
            }
            replaced = {name: logs.resource for name, logs in self._replacements.items()}
            resources = {**resources, LISTENER: {**listeners, **replaced}}
        if self._awaits_ack(CLUSTER):  # without its endpoints, a cluster would replace a working one and be empty
            endpoints = self._there.get(ENDPOINT, {})
            warming_endpoints = {name: endpoints[name] for name in self._warming if name in endpoints}
            resources = {**resources, ENDPOINT: {**warming_endpoints, **resources.get(ENDPOINT, {})}}
        before, self._there = self._there, dict(without_ipv6(resources) if self._lacks_ipv6 else resources)
        self._closed = {name for name in self._closed if any(name in resources.get(url, ()) for url in _GUARDS)}
        self._accepted = {key: data for key, data in self._accepted.items() if key[1] in resources.get(key[0], ())}
        searches, self._searches = self._searches, {}
        for (url, name), search in searches.items():
            if (original := resources.get(url, {}).get(name)) is not None and original.data:
                search.change(original)
                self._continue(search)
        changed = {url for url in _ORDER if self._there.get(url) != before.get(url)}
        for url, kind in self._kinds.items():
            kind.is_current &= url not in changed
            kind.retry_refused()
        return bool(changed)

    def has_earlier_resources(self) -> bool:
        """Return whether Envoy has resources from an earlier stream, and there is no configuration on this one yet."""
        return not self._there and any(kind.known for kind in self._kinds.values())

    def has_earlier_listeners(self) -> bool:
        """Whether Envoy has listeners from an earlier stream, and none were sent on this one."""
        kind = self._kinds.get(LISTENER)
        return kind is not None and bool(kind.known) and not kind.is_answered

    def would_drain(self, resources: Resources) -> bool:
        """Return whether Envoy has another version of a listener that applies intentions."""
        known = self._kinds[LISTENER].known if LISTENER in self._kinds else {}
        listeners = resources.get(LISTENER, {}).values()
        return any(one.authorizes and known.get(one.name, one.version) != one.version for one in listeners)

    def replaced_listeners(self) -> set[str]:
        """Return the names of unsent removed and added listeners that share an address, and so replace each other."""
        kind, listeners = self._kinds.get(LISTENER), self._there.get(LISTENER, {})
        if not self.keeps_ports_open or kind is None or kind.is_current:
            return set()
        new = {one.address: name for name, one in listeners.items() if one.address and name not in kind.known}
        replaced: set[str] = set()
        for name in kind.known.keys() - listeners.keys():
            parts = name.rsplit(":", _ADDRESS_PARTS_MAX)  # the name of a service may have colons too
            for address in new.keys() & {":".join(parts[start:]) for start in range(1, len(parts))}:
                replaced |= {name, new[address]}
        return replaced

    def subscribed_rules(self) -> set[str]:
        """Return the names of the rules that Envoy's filter chains use, including the chains that it drains."""
        return self._kinds[FILTER].names if FILTER in self._kinds else set()

    def lacks_rules_for(self, request: Any) -> bool:
        """Return whether a request subscribes to rules that the present configuration does not have."""
        if request.type_url != FILTER or not self._there:
            return False
        return any(name not in self._there[FILTER] for name in request.resource_names_subscribe)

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
            initial_versions = dict(request.initial_resource_versions)
            if url in _WITHIN and not subscriptions:
                subscriptions = [_ALL]
            kind = self._kinds[url] = _Kind(set() if _ALL in subscriptions else set(initial_versions), initial_versions)
            if url == SECRET:
                self.earlier_secrets = frozenset(initial_versions)
            elif url == CLUSTER:
                self.earlier_clusters = [*initial_versions]
        is_refusal = request.HasField("error_detail")
        replaced, lacked_ipv6 = len(self._replacements), self._lacks_ipv6
        if kind.pending and request.response_nonce == kind.pending:
            kind.pending = ""
            if is_refusal:
                self._on_rejection(url, kind, request.error_detail.message)
            else:
                self._on_acceptance(url, kind)
                if url == CLUSTER and ROUTE in self._kinds:
                    self._kinds[ROUTE].retry_refused()  # with validate_clusters, they may have lacked these clusters
        if url == SECRET:
            self.earlier_secrets = self.earlier_secrets.difference(request.resource_names_unsubscribe)
        kind.unsubscribe(request.resource_names_unsubscribe)
        kind.subscribe(subscriptions)
        if len(kind.names) + len(kind.known) > 2 * NAMES_MAX:
            raise BadRequest(f"more than {NAMES_MAX} resources")
        reason = str(request.error_detail.message) or "no reason given" if is_refusal else ""
        if len(self._replacements) > replaced:
            return f"{reason.rstrip()}; the listener is sent again without access logs"
        if self._lacks_ipv6 and not lacked_ipv6:
            return f"{reason.rstrip()}; Envoy has no IPv6, so extensions reach localhost only at 127.0.0.1"
        return reason

    def has_rejected(self) -> bool:
        """Return whether Envoy has rejected a resource, and has not accepted it since."""
        return bool(self._closed) or any(kind.unaccepted for kind in self._kinds.values())

    def rejected_values(self) -> list[str]:
        """Return a sentence for each value that is replaced because Envoy rejects it."""
        return [problem for search in self._searches.values() for problem in search.problems()]

    def rejected_logs(self) -> list[str]:
        """Return a sentence for each log of an extension that is left out because Envoy rejects it."""
        return [problem for search in self._replacements.values() for problem in search.problems()]

    def _on_acceptance(self, url: str, kind: _Kind) -> None:
        """Note that Envoy has accepted the latest response."""
        kind.unaccepted.difference_update(kind.sent)
        for resource in kind.sent_resources if url in (*_GUARDS, ROUTE) else ():
            name = resource.name
            if url in _GUARDS:
                self._closed.discard(name)
            if url == LISTENER and name in self._replacements:
                self._replacements[name].is_accepted = True
            if has_replaceable_values(resource):
                self._accepted[url, name] = resource.data
            if (url, name) in self._searches and self._there[url][name].version == resource.version:
                search = self._searches.pop((url, name))
                search.accepted()
                self._continue(search)

    def _on_rejection(self, url: str, kind: _Kind, reason: str) -> None:
        """Handle a rejected response: retry it in two halves, or replace, remove or give up its single resource."""
        versions = {name: kind.known.get(name) for name in kind.sent}
        versions |= {resource.name: resource.version for resource in kind.sent_resources}
        kind.known |= dict.fromkeys(kind.sent, _UNKNOWN)
        kind.is_current = False
        if url == CLUSTER and not self._lacks_ipv6 and NO_IPV6.search(reason):
            self._lacks_ipv6, self._there = True, dict(without_ipv6(self._there))
            return
        if len(kind.sent) > 1:
            half = len(kind.sent) // 2
            kind.retries += [kind.sent[half:], kind.sent[:half]]
            return
        for name, version in versions.items():
            present = self._there.get(url, {}).get(name)
            if present is not None and version not in (None, present.version):
                continue  # it has changed meanwhile
            if present is not None and self._replace(present, reason):
                continue
            if present is not None and (present.authorizes or present.is_restricted):
                self._closed.add(name)
                self._there[url] = {other: kept for other, kept in self._there[url].items() if other != name}
            else:
                kind.refused.add(name)
                kind.unaccepted.add(name)

    def _replace(self, rejected: Resource, reason: str) -> bool:
        """Use a resource without what may have caused its rejection. Return False if nothing is left to try."""
        url, name = key = rejected.type_url, rejected.name
        if key not in self._searches and not has_replaceable_values(rejected):
            return url == LISTENER and self._replace_listener(rejected)
        search, earlier = self._searches.pop(key, None) or ValueSearch(rejected), self._accepted.get(key, b"")
        if not search.rejected(reason, earlier, guesses=False):
            if url == LISTENER and self._replace_listener(search.original):
                search.change(self._there[url][name])
            elif not search.rejected(reason, earlier, guesses=True):
                self._there[url] = {**self._there[url], name: search.original}
                return False
        self._continue(search)
        return True

    def _continue(self, search: ValueSearch) -> None:
        """Use the present resource of a search, and keep the search if it is still needed."""
        resource = search.resource()
        url, name = resource.type_url, resource.name
        self._there[url] = {**self._there[url], name: resource}
        kind = self._kinds[url]
        kind.is_current = False
        if search.is_running() and name in kind.known:
            kind.known[name] = _UNKNOWN
        if search.is_needed():
            self._searches[url, name] = search

    def _replace_listener(self, rejected: Resource) -> bool:
        """Use a listener without some access logs, until it changes. Return False if nothing is left to try."""
        logs = self._replacements.pop(rejected.name, None) or LogSearch(rejected)
        if not logs.try_next():  # the logs were not the cause
            return False
        self._replacements[rejected.name] = logs
        self._there[LISTENER] = {**self._there[LISTENER], rejected.name: logs.resource}
        self._kinds[LISTENER].retries.append([rejected.name])
        return True

    def next(self) -> bytes | None:
        """The next C{DeltaDiscoveryResponse}; None if Envoy is up to date, or has to respond first."""
        for url in _ORDER if self._there else ():
            if url == LISTENER and (self._awaits_ack(CLUSTER) or self._awaits_ack(ENDPOINT)):
                return self._changes(LISTENER, removing=True, urgent=True) or self._changes(ROUTE, urgent=True)
            message = self._changes(url, removing=url == LISTENER)
            if message is not None:
                return message
        if not self._there or self._awaits_ack(LISTENER) or self._awaits_ack(ROUTE):
            return None
        return self._changes(CLUSTER, removing=True)

    def _awaits_ack(self, url: str) -> bool:
        """Whether there is an unanswered response. Envoy accepts a cluster only when it has its endpoints as well."""
        return url in self._kinds and bool(self._kinds[url].pending)

    def _changes(self, url: str, *, removing: bool = False, urgent: bool = False) -> bytes | None:
        """
        @param removing: whether resources of a wildcard are removed too.
        @param urgent: only what listeners with intentions need.
        """
        kind = self._kinds.get(url)
        if kind is None or kind.pending or kind.is_current:
            return None
        there, known = self._there.get(url, {}), kind.known
        takes_all = _ALL in kind.names
        changed = [
            name
            for name, resource in there.items()
            if known.get(name) != resource.version
            and resource.data
            and (takes_all or name in kind.names)
            and name not in kind.refused
        ]
        if url == CLUSTER:
            first = {name for name in changed if not there[name].members}
            changed = [name for name in changed if name not in known or first.isdisjoint(there[name].members)]
        # Envoy waits for each subscribed name until it receives the resource or the information that there is none.
        missing = [name for name in sorted(kind.names - there.keys() - {_ALL}) if known.get(name) != _ABSENT]
        if url == FILTER:
            missing = [name for name in missing if name in self._closed]
        obsolete = sorted(known.keys() - there.keys() - kind.names - kind.refused) if takes_all else []
        due = [*(name for name in missing if name not in kind.refused), *(obsolete if removing else ()), *changed]
        # It also waits for the first response to a wildcard, even if there are no resources.
        is_awaited = takes_all and not kind.is_answered
        kind.is_current = not (due or obsolete or is_awaited)
        due = kind.next_batch(self._urgent(url, due) if urgent else due)
        return self._response(url, kind, due) if due or (is_awaited and not urgent) else None

    def _urgent(self, url: str, names: list[str]) -> list[str]:
        """Of the listeners or routes that must be sent, return those that do not wait for clusters."""
        listeners, known = self._there.get(LISTENER, {}), self._kinds[url].known
        if url == LISTENER:
            urgent = {name for name in names if name not in listeners or (listeners[name].authorizes and name in known)}
            replaced = self.replaced_listeners()
            urgent = urgent | replaced if self.is_replacement_overdue else urgent - replaced
            return [name for name in names if name in urgent]
        needed = {name for listener in listeners.values() if listener.authorizes for name in listener.needs}
        return [name for name in names if name in needed and name not in known]

    def _response(self, url: str, kind: _Kind, names: list[str]) -> bytes:
        """Record that these resources are sent or removed, and encode the response."""
        there = self._there.get(url, {})
        changed = [there[name] for name in names if name in there]
        removed = [name for name in names if name not in there]
        for name in removed:
            if name in kind.names:
                kind.known[name] = _ABSENT
            else:
                del kind.known[name]
        kind.known |= {resource.name: resource.version for resource in changed}
        if url == SECRET:
            self.earlier_secrets = self.earlier_secrets.difference(names)
        kind.sent, kind.sent_resources = names, changed
        kind.is_answered = True
        needs = [name for resource in changed for name in resource.needs]
        if url == CLUSTER:
            self._warming = needs
        if (within := self._kinds.get(_WITHIN.get(url, ""))) is not None:
            within.forget(needs)
        self._nonce += 1
        kind.pending = f"{self._nonce:08x}"
        rest = encode_message("DeltaDiscoveryResponse", type_url=url, nonce=kind.pending, removed_resources=removed)
        return b"".join([*(resource.data for resource in changed), rest])

"""Which of the agent's services and callers need a certificate or a token. Only theirs are stored."""

from __future__ import annotations

import typing
from collections.abc import Callable, Container, Iterable, Iterator, Mapping

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.callers import Callers
from txconsul.basics.steps import Steps
from txconsul.metrics.jobs import NoJob
from txconsul.records.catalog.services import NodeService
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import cancel

#: Seconds for which changes are collected before the listeners are called.
COLLECT_SECONDS = 0.25
#: The most tokens that are noted for a service, besides those of its registration. The oldest is dropped.
TOKENS_MAX = 4


class _Registered(typing.Protocol):
    service: NodeService
    token: str
    deleted: bool


class ServiceTable(typing.Protocol):
    """
    The methods of L{LocalState<txconsul.agent.local.local_state.LocalState>} that give the agent's registered services.
    They are used to find the services that need a stored item.
    """

    @property
    def services(self) -> Mapping[str, _Registered]:
        """Return the entries of the agent's local services, by their IDs."""
        ...

    def service(self, id: str) -> NodeService | None:
        """Return the local service with an ID, or None if it is not registered."""
        ...


class ItemOwners(Service):
    """
    Finds the local services that need a stored item, by their names, kinds and tokens.

    @ivar on_native_added: called with the token of each registration of a native service.
    @ivar callers: the programs that own items without being registered.
    """

    jobs = NoJob("it only keeps an index")

    def __init__(
        self,
        local: ServiceTable,
        agent_tokens: Callable[[], Iterable[str]],
        is_proxy_token: Callable[[str], bool],
        clock: IReactorTime,
    ) -> None:
        """
        Begin with no noted tokens. The index of the services is made at its first use.

        @param agent_tokens: returns the tokens of the agent itself, of DNS, and of requests without a token.
        @param is_proxy_token: returns whether a token is the token that a registered proxy used last.
        """
        self.on_native_added: Callable[[str], object] = lambda token: None
        self.callers = Callers(lambda name: bool(self.of_name(name)), clock)
        self.callers.on_added = self.call_listeners
        self._is_proxy_token = is_proxy_token
        self._local = local
        self._agent_tokens = agent_tokens
        #: By the ID of a service: the tokens that were authorized for it. The one that was used last is last.
        self._used: dict[str, dict[str, None]] = {}
        #: By the ID of a terminating gateway: the names of its linked services.
        self._linked: dict[str, set[str]] = {}
        #: By the ID of a service: the token of its registration, as L{add_service} has last seen it.
        self._registered: dict[str, str] = {}
        #: The tokens that registrations have lost, with the IDs of these services. The oldest is first.
        self.former_tokens: dict[str, set[str]] = {}
        #: Those of them whose next use in a request is to be noticed.
        self.watched_tokens: set[str] = set()
        self._index: dict[tuple[str, str], set[str]] | None = None
        self._listeners: list[Callable[[], Steps[None]]] = []
        self._slices = TimeSlicer(clock)
        self._alarm = Alarm(clock, self._start_listeners)
        self._is_due = False
        self._work: Deferred[None] | None = None

    def stopService(self) -> None:
        """Stop calling the functions that were registered with L{listen}, and cancel any call that is in progress."""
        super().stopService()
        self._alarm.cancel()
        cancel(self._work)

    def listen(self, listener: Callable[[], Steps[None]]) -> None:
        """
        Register a function to be called soon after any change that may give a local service more data to store on disk.

        Examples are the registration of a service, and the use of a new ACL token for it.
        """
        self._listeners.append(listener)

    def call_listeners(self) -> None:
        """
        Schedule a run of the functions that were registered with L{listen}. Calls in quick succession share one run.
        """
        if self.running and not self._is_due:
            self._is_due = True
            self._alarm.start(COLLECT_SECONDS)

    def _start_listeners(self) -> None:
        if self._work is not None and not self._work.called:
            self._alarm.start(COLLECT_SECONDS)
            return
        self._is_due = False
        self._work = self._slices.queue(self._run_listeners())
        self._work.addErrback(lambda reason: reason.trap(CancelledError))

    def forget_removed(self) -> None:
        """Forget the tokens and links of the services that are no longer registered."""
        self._used = {id: tokens for id, tokens in self._used.items() if self.is_registered(id)}
        self._linked = {id: names for id, names in self._linked.items() if self.is_registered(id)}
        self._registered = {id: token for id, token in self._registered.items() if id in self._local.services}
        while len(self.former_tokens) > TOKENS_MAX * len(self._registered):
            del self.former_tokens[next(iter(self.former_tokens))]
        self.watched_tokens.intersection_update(self.former_tokens)
        self._index = None  # it may have former names and tokens

    def _run_listeners(self) -> Steps[None]:
        self.forget_removed()
        for listener in self._listeners:
            yield from listener()

    def add_service(self, service_id: str) -> None:
        """
        Record the name, kind and token of a local service that was registered or changed, so that methods such as
        L{of_name} find it.

        The functions that were registered with L{listen} are called soon afterwards.
        """
        self._index_service(service_id)
        self.callers.note_registration(self.name_of(service_id))
        if (entry := self._local.services[service_id]).service.connect.native:
            self.on_native_added(entry.token)

    def _index_service(self, service_id: str) -> None:
        token = self._local.services[service_id].token
        if (former := self._registered.get(service_id)) and former != token:
            self.former_tokens[former] = self.former_tokens.pop(former, set()) | {service_id}
            self.watched_tokens.add(former)
        self._registered[service_id] = token
        if self._index is not None:
            for key in self._keys_of(service_id):
                self._index.setdefault(key, set()).add(service_id)
        self.call_listeners()

    def add_token(self, service_id: str, token: str) -> None:
        """
        Record that a proxy or an application has used C{token} to act for the local service C{service_id}. Only the
        last L{TOKENS_MAX} tokens of a service are kept.
        """
        if token in self._used.get(service_id, ()):
            self._used[service_id][token] = self._used[service_id].pop(token)
        elif self.running and self.is_registered(service_id):
            tokens = self._used.setdefault(service_id, {})
            tokens[token] = None
            if len(tokens) > TOKENS_MAX:
                del tokens[next(iter(tokens))]
            self._index_service(service_id)

    def remove_tokens(self, tokens: Container[str]) -> None:
        """Forget that some tokens were used to act for services."""
        kept = {id: {token: None for token in used if token not in tokens} for id, used in self._used.items()}
        self._used = {id: used for id, used in kept.items() if used}
        self._index = None

    def add_link(self, gateway_id: str, name: str) -> None:
        """Note that the local terminating gateway C{gateway_id} represents the service C{name}."""
        if self.running and name not in self._linked.get(gateway_id, ()) and self.is_registered(gateway_id):
            self._linked.setdefault(gateway_id, set()).add(name)
            if self._index is not None:
                self._index.setdefault(("link", name), set()).add(gateway_id)
            self.call_listeners()

    def remove_link(self, gateway_id: str, name: str) -> None:
        """Note that the local terminating gateway C{gateway_id} no longer represents the service C{name}."""
        self._linked.get(gateway_id, set()).discard(name)
        self._index = None

    def is_registered(self, service_id: str) -> bool:
        """Return whether the service with an ID is registered at this agent."""
        return self._local.service(service_id) is not None

    def is_owner(self, id: str) -> bool:
        """Return whether an ID is that of a registered service or of a caller, so that its items stay."""
        return self.is_registered(id) or self.callers.has(id)

    @property
    def agent_tokens(self) -> set[str]:
        """
        Return the ACL tokens that the agent uses for its own work, for DNS queries, and for requests that bring no
        token. An empty string stands for the anonymous token.
        """
        return set(self._agent_tokens())

    def service_tokens(self) -> list[str]:
        """
        Return the tokens of the local services: the tokens with which they were registered, and the tokens that proxies
        or applications have used to act for them. Those of callers are included.
        """
        return [value for key, value in self._current_index() if key == "token"] + [one.token for one in self.callers]

    def current_tokens(self) -> set[str]:
        """
        Return the ACL tokens that the agent, its local services and its callers use now.

        For each service, this includes the token that it was registered with and its proxy's token. It also includes
        the token that was most recently used to act for the service.
        """
        current = self.agent_tokens | {entry.token for entry in self._local.services.values() if not entry.deleted}
        for id, used in self._used.items():
            if self.is_registered(id):
                current |= {next(reversed(used)), *filter(self._is_proxy_token, used)}
        return current | {caller.token for caller in self.callers}

    def service_names(self) -> set[str]:
        """
        Return the names of the services that are registered here, or that a local sidecar or terminating gateway
        represents, and those of callers.
        """
        names = {value for key, value in self._current_index() if key in ("name", "link")}
        return names | {caller.name for caller in self.callers if caller.name}

    def of_token(self, token: str) -> set[str]:
        """Return the IDs of the local services that use a token."""
        return self._find("token", token)

    def token_of(self, service_id: str) -> str | None:
        """Return the token that a local service is registered with; None if there is no such service."""
        return self._local.services[service_id].token if self.is_registered(service_id) else None

    def registered_with(self, token: str) -> set[str]:
        """Return the IDs of the local services that are registered with a token."""
        return {id for id in self.of_token(token) if self._local.services[id].token == token}

    def of_same_names(self, service_ids: Iterable[str]) -> set[str]:
        """Return the IDs of all local instances and sidecars of the services that some of them belong to."""
        return {id for one in service_ids for id in self.of_name(self.name_of(one))}

    def name_of(self, service_id: str) -> str:
        """Return the name of a local service; for a sidecar, that of its service."""
        service = self._local.services[service_id].service
        return service.proxy.destination_service_name or service.service

    def natives_of_token(self, token: str) -> set[str]:
        """Return the IDs of the local native services that were registered with a token."""
        return self._find("native", token)

    def of_name(self, name: str) -> set[str]:
        """Return the IDs of the local services called C{name}, and of their sidecars."""
        return self._find("name", name)

    def of_link(self, name: str) -> set[str]:
        """Return the IDs of the local terminating gateways that represent the service C{name}."""
        return self._find("link", name)

    def of_kind(self, kind: str) -> set[str]:
        """Return the IDs of the local proxies or gateways whose service kind is C{kind}."""
        return self._find("kind", kind)

    def _find(self, key: str, value: str) -> set[str]:
        return set(filter(self.is_registered, self._current_index().get((key, value), ())))

    def _current_index(self) -> dict[tuple[str, str], set[str]]:
        if self._index is None:
            self._index = {}
            for id in self._local.services:
                for key in self._keys_of(id):
                    self._index.setdefault(key, set()).add(id)
        return self._index

    def _keys_of(self, id: str) -> Iterator[tuple[str, str]]:
        entry = self._local.services[id]
        yield "name", self.name_of(id)
        yield "kind", entry.service.kind
        if entry.service.connect.native:
            yield "native", entry.token
        for name in self._linked.get(id, ()):
            yield "link", name
        for token in (entry.token, *self._used.get(id, ())):
            yield "token", token

"""Which of the agent's services need a certificate or a token. Only those of services are stored."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.local_state import LocalState
from txconsul.agent.tokens import AgentTokens
from txconsul.driver import Alarm
from txconsul.metrics.jobs import NoJob

#: Seconds for which changes are collected before the listeners are called.
COLLECT_SECONDS = 0.25
#: The most tokens that are noted for a service, besides those of its registration. The oldest is dropped.
TOKENS_MAX = 4


class ItemOwners(Service):
    """The IDs of the local services, by their names, kinds and tokens."""

    jobs = NoJob("it only keeps an index")

    def __init__(self, local: LocalState, tokens: AgentTokens, clock: IReactorTime) -> None:
        self._local = local
        self._tokens = tokens
        self._used: dict[str, dict[str, None]] = {}
        self._index: dict[tuple[str, str], set[str]] | None = None
        self._listeners: list[Callable[[], object]] = []
        self._alarm = Alarm(clock, self._notify)
        self._is_notifying = False

    def stopService(self) -> None:
        super().stopService()
        self._alarm.cancel()

    def listen(self, callback: Callable[[], object]) -> None:
        """Call back soon after an item may have got an owner."""
        self._listeners.append(callback)

    def changed(self) -> None:
        """A service was registered, or a token of the agent was replaced."""
        self._index = None
        self._notify_soon()

    def _notify_soon(self) -> None:
        if self.running and not self._is_notifying:
            self._is_notifying = True
            self._alarm.start(COLLECT_SECONDS)

    def _notify(self) -> None:
        self._is_notifying, self._index = False, None
        self._used = {id: tokens for id, tokens in self._used.items() if self.is_registered(id)}
        for listener in self._listeners:
            listener()

    def add_token(self, service_id: str, token: str) -> None:
        """Note that a proxy or an application was authorized for a service with a token."""
        if self.running and token not in self._used.get(service_id, ()) and self.is_registered(service_id):
            tokens = self._used.setdefault(service_id, {})
            tokens[token] = None
            if len(tokens) > TOKENS_MAX:
                del tokens[next(iter(tokens))]
            if self._index is not None:
                self._index.setdefault(("token", token), set()).add(service_id)
            self._notify_soon()

    def is_registered(self, service_id: str) -> bool:
        """Whether the agent has a service."""
        return self._local.service(service_id) is not None

    @property
    def agent_tokens(self) -> set[str]:
        """The tokens of the agent itself, of DNS, and of requests without one. The anonymous token is empty."""
        tokens = self._tokens
        return {tokens.agent, tokens.default, tokens.dns, tokens.registration or tokens.default}

    def service_tokens(self) -> list[str]:
        """The tokens that services use."""
        return [value for key, value in self._current_index() if key == "token"]

    def of_token(self, token: str) -> set[str]:
        """The services that use a token."""
        return self._find("token", token)

    def of_name(self, name: str) -> set[str]:
        """The services with a name, and their sidecars."""
        return self._find("name", name)

    def of_kind(self, kind: str) -> set[str]:
        """The proxies or gateways of a kind."""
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
        yield "name", entry.service.proxy.destination_service_name or entry.service.service
        yield "kind", entry.service.kind
        for token in (entry.token, *self._used.get(id, ())):
            yield "token", token

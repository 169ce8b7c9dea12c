"""A client endpoint that connects to a healthy instance of a service."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from random import shuffle
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectError
from twisted.internet.interfaces import IProtocol, IProtocolFactory, IStreamClientEndpoint
from zope.interface import implementer

from txconsul.client.client import Client
from txconsul.client.reads import Consistency, ReadOptions, ResultList
from txconsul.client.services import Instance
from txconsul.errors import TxconsulError, several
from txconsul.net.dialing import CannotDial, DialTarget, dial
from txconsul.net.reactor import ReactorNetwork
from txconsul.system.reactor_types import IReactor

#: Seconds for the connection to one instance.
TIMEOUT = 10.0

Dial = Callable[[Instance, IProtocolFactory], Awaitable[IProtocol]]


class NoInstance(ConnectError):
    """No instance of the service accepted a connection; the message has all that were tried, and why they failed."""

    def __init__(self, text: str) -> None:
        super().__init__(string=text)

    def __str__(self) -> str:
        return str(self.args[0])


@implementer(IStreamClientEndpoint)
class ServiceEndpoint:
    """
    Connects to a healthy instance, and to the next one if that fails. Each call asks for the instances anew.

    Without C{near}, the instances are tried in random order.
    """

    def __init__(
        self,
        client: Client,
        service: str,
        *,
        tag: str = "",
        datacenter: str = "",
        near: str = "",
        timeout: float = TIMEOUT,
        consistency: Consistency = "stale",
        max_age: float | None = None,
    ) -> None:
        """
        The other arguments are as for L{Services.healthy<txconsul.client.services.Services.healthy>}. The default
        consistency needs no leader, like that of DNS.

        @param timeout: seconds for the connection to one instance.
        """
        ReadOptions(consistency, max_age, has_cache=True)  # refuses wrong values before the first connection
        self._consistency = consistency
        self._max_age = max_age
        self._client = client
        self._service = service
        self._filter = {"tag": tag, "datacenter": datacenter, "near": near}
        self._timeout = timeout

    def connect(self, protocolFactory: IProtocolFactory) -> Deferred[IProtocol]:
        """
        See L{IStreamClientEndpoint}.

        @return: fails with L{NoInstance}. It can be cancelled.
        """
        return Deferred.fromCoroutine(self._connect(protocolFactory))

    async def _connect(self, factory: IProtocolFactory) -> IProtocol:
        description = f"service {self._service!r}" + "".join(
            f" {key}={value}" for key, value in self._filter.items() if value
        )
        try:
            instances, dial_instance = await self._find_instances()
        except TxconsulError as error:
            raise NoInstance(f"{description}: {error}") from None
        failures = []
        for instance in instances:
            if not instance.port:
                failures.append(f"{instance.id} on {instance.node}: it has no port")
                continue
            try:
                return await dial_instance(instance, factory)
            except CannotDial as error:
                failures.append(f"{instance.id} on {instance.node}: {error}")
        hint = instances._acl_hint if isinstance(instances, ResultList) else ""
        raise NoInstance(
            f"{description}: {several(failures)}" if failures else f"{description} has no healthy instance{hint}"
        )

    async def _find_instances(self) -> tuple[Iterable[Instance], Dial]:
        """Return the instances in the order in which they are tried, and the function that connects to one."""
        instances = await self._client.services.healthy(
            self._service, consistency=self._consistency, max_age=self._max_age, **self._filter
        )
        if not self._filter["near"]:
            shuffle(instances)
        return instances, self._dial

    async def _dial(self, instance: Instance, factory: IProtocolFactory) -> IProtocol:
        return await dial(self._client.network, DialTarget(instance.address, instance.port), factory, self._timeout)


def parse_arguments(
    tag: str = "", dc: str = "", near: str = "", timeout: str = "", consistency: str = "", max_age: str = ""
) -> dict[str, Any]:
    """Convert the arguments of an endpoint string to those of L{ServiceEndpoint}."""
    texts = {"tag": tag, "datacenter": dc, "near": near, "consistency": consistency}
    seconds = {name: float(text) for name, text in (("timeout", timeout), ("max_age", max_age)) if text}
    return {**{name: text for name, text in texts.items() if text}, **seconds}


def of_description(reactor: IReactor, service: str, *args: str, **kwargs: str) -> ServiceEndpoint:
    """
    The endpoint for C{consul:SERVICE:tag=TAG:dc=DATACENTER:near=NODE:timeout=SECONDS:consistency=MODE:max_age=SECONDS}.
    The agent is that of the environment; see L{Client}.
    """
    client = Client(network=ReactorNetwork(reactor), idle_max=0)
    return ServiceEndpoint(client, service, **parse_arguments(*args, **kwargs))

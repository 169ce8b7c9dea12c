"""The client: everything starts here."""

from __future__ import annotations

import logging
import os
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Self

from txconsul.client.administration.acl import AccessControlAPI
from txconsul.client.administration.config_entries import ConfigAPI
from txconsul.client.administration.history import HistoryAPI
from txconsul.client.administration.intentions import IntentionAPI
from txconsul.client.administration.snapshots import SnapshotAPI
from txconsul.client.arguments import checked
from txconsul.client.connection import ADDRESS_READERS, ClientOptions, Connection, Params
from txconsul.client.election import Election
from txconsul.client.keys.semaphore_layout import command_key
from txconsul.client.kv import KV
from txconsul.client.locks import Lock
from txconsul.client.operations import Asynchronous, Blocking, Part, operation
from txconsul.client.semaphores import Semaphore
from txconsul.client.services import Services
from txconsul.client.sessions import Sessions
from txconsul.language.go.flags import Parsed
from txconsul.net.http_client.agent_settings import read_settings
from txconsul.net.http_client.response import Response

if TYPE_CHECKING:
    from txconsul.interfaces import INetwork

#: Seconds for a request, unless it waits as a blocking query.
TIMEOUT = 30.0
#: Idle connections that stay open.
IDLE_MAX = 16
#: Blocking queries at a time. With the other requests, they stay below the 200 connections that an agent allows.
WATCHES_MAX = 128
#: Seconds for which a lock is held without contact to the servers.
TTL = 15.0

_log = logging.getLogger(__name__)


class BaseClient[Mode = Asynchronous](Part[Mode]):
    """
    What L{Client} and L{BlockingClient} have in common. Threads and event loops can share one, also after a fork.

    What is not given is taken from the environment, as by C{consul}: C{CONSUL_HTTP_ADDR}, C{CONSUL_HTTP_TOKEN} and so
    on.

    gevent may patch the standard library before or after a client is created. In type annotations, the objects of a
    L{BlockingClient} are C{Lock[Blocking]}, C{KV[Blocking]} and so on.

    @ivar kv: the key-value store.
    @ivar services: registration and discovery of services.
    @ivar sessions: for locks of your own.
    @ivar acl: tokens, policies, roles and logins.
    @ivar config: config entries.
    @ivar intentions: of the service mesh.
    @ivar history: lists who has changed what.
    @ivar snapshot: saves and restores the state of the servers.
    """

    _is_blocking = False

    @checked
    def __init__(
        self,
        address: str | Sequence[str] = "",
        *,
        token: str = "",
        datacenter: str = "",
        ca_file: str | os.PathLike[str] = "",
        client_cert: str | os.PathLike[str] = "",
        client_key: str | os.PathLike[str] = "",
        timeout: float = TIMEOUT,
        idle_max: int = IDLE_MAX,
        watches_max: int = WATCHES_MAX,
        network: INetwork | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """
        @param address: C{host:port}, a URL, or C{unix://} and the path of a socket. With a list of them, the next
            agent is used when one fails; services are registered only at the first.
        @param ca_file: PEM file of the trusted authorities, instead of the system's.
        @param client_cert: PEM file of a certificate; C{client_key} is that of its key.
        @param timeout: seconds for a request at each agent. Blocking queries have more. The wait for a free connection
            counts too, since the last success of another request.
        @param idle_max: idle connections that stay open. With 0, L{close} is not necessary.
        @param watches_max: blocking queries at a time. More watches than that take turns, and see changes later.
        @param network: for an asynchronous client: runs it in this network's event loop, as that of a simulation.
        @param environment: instead of the variables of this process.
        @raise ValueError: the address or a file cannot be used.
        """
        addresses = [address] if isinstance(address, str) else list(address)
        if not addresses or watches_max < 1:
            raise ValueError("watches_max must be at least 1" if addresses else "the list of addresses is empty")
        if network is not None and self._is_blocking:
            raise TypeError("BlockingClient(): argument 'network' is only for the asynchronous Client")
        flags = {"token": token, "datacenter": datacenter, "ca-file": os.fspath(ca_file)}
        flags |= {"client-cert": os.fspath(client_cert), "client-key": os.fspath(client_key)}
        variables = os.environ if environment is None else environment
        agents = [
            read_settings(Parsed({**flags, "http-addr": one}), variables, lambda text: _log.warning("%s", text))
            for one in addresses
        ]
        options = ClientOptions(timeout, idle_max, watches_max, self._is_blocking)
        super().__init__(Connection(agents, variables, options, network))
        if addresses == [""] and environment is None:
            own = Parsed({"token": token, "datacenter": datacenter})
            ADDRESS_READERS[self._connection] = lambda one: one.move_to(read_settings(own, os.environ, _log.warning))
        self.kv: KV[Mode] = KV(self._connection)
        self.services: Services[Mode] = Services(self._connection)
        self.sessions: Sessions[Mode] = Sessions(self._connection)
        self.acl: AccessControlAPI[Mode] = AccessControlAPI(self._connection)
        self.config: ConfigAPI[Mode] = ConfigAPI(self._connection)
        self.intentions: IntentionAPI[Mode] = IntentionAPI(self._connection)
        self.history: HistoryAPI[Mode] = HistoryAPI(self._connection)
        self.snapshot: SnapshotAPI[Mode] = SnapshotAPI(self._connection)

    @operation
    async def close(self) -> None:
        """
        Close the connections. Watches end, and other operations that wait raise C{Closed}. Locks and registrations last
        until the end of their blocks. The client can be used again.

        It waits up to five seconds for cleanup. If the agent was unreachable at the end of a block, the client repeats
        the release or deregistration in the background; this makes the last attempt, for at most a second. Direct calls
        of C{sessions.destroy} and C{services.deregister} are never repeated.
        """
        await self._connection.close()

    @operation
    async def request(self, method: str, path: str, params: Params | None = None, body: bytes = b"") -> Response:
        """
        Send any request of the HTTP API.

        @param path: escaped, such as C{/v1/agent/self}.
        @return: the response; its C{json()} decodes the body.
        @raise Refused: the status is not from 200 to 299.
        """
        return await self._connection.request(method, path, params or {}, body)

    @checked
    def lock(
        self,
        key: str,
        value: str | bytes = b"",
        *,
        ttl: float = TTL,
        lock_delay: float | None = None,
        wait: float | None = None,
        like_command: bool = False,
        hold_for_ttl: bool = False,
    ) -> Lock[Mode]:
        """
        A lock, for C{async with} or C{with}. Others that use Consul's Go library or its convention can compete for it.

        Time in which the machine is suspended counts as time without contact. Cancelling the wait for the lock leaves
        no session or lock delay behind.

        @param key: of the key-value store. It must not exist, or be a lock.
        @param value: for others to read, such as the holder's name.
        @param ttl: seconds after which the lock is lost without contact to the servers; Consul allows 10 to 86400.
        @param lock_delay: seconds until others can acquire the lock after it was lost; by default C{ttl}, but at most
            60. With the default, a holder without contact gives up within that delay, even if C{ttl} is longer.
        @param wait: seconds after which to give up, with L{NotAcquired<txconsul.client.errors.NotAcquired>}; with 0, if
            the lock is not free now. By default it waits without end, but not for the first response of an agent.
        @param like_command: hold C{KEY/.lock}, as C{txconsul lock KEY} and C{consul lock KEY} do. Only then do this
            lock and those commands exclude each other.
        @param hold_for_ttl: hold the lock without contact for the whole C{ttl}, even above 60 seconds. If the session
            is destroyed or its node is removed meanwhile, the lock can have two holders.
        """
        key = command_key(key) if like_command else key
        data = value.encode() if isinstance(value, str) else value
        return Lock(self._connection, key, data, ttl=ttl, lock_delay=lock_delay, wait=wait, hold_for_ttl=hold_for_ttl)

    @checked
    def semaphore(
        self, prefix: str, limit: int, value: str | bytes = b"", *, ttl: float = TTL, wait: float | None = None
    ) -> Semaphore[Mode]:
        """
        A lock with several holders; see L{lock}. Consul's Go library and C{txconsul lock -n LIMIT PREFIX} can compete
        for it, but the command only with a limit above 1.

        @param prefix: of its keys.
        @param limit: holders at a time. All that compete must use the same.
        """
        data = value.encode() if isinstance(value, str) else value
        return Semaphore(self._connection, prefix, limit, data, ttl=ttl, wait=wait)

    @checked
    def election(
        self, key: str, value: str | bytes = b"", *, ttl: float = TTL, hold_for_ttl: bool = False
    ) -> Election[Mode]:
        """
        A candidate for leadership. All candidates use the same key; see L{lock} for the parameters.

        @param value: identifies this candidate, such as its address.
        """
        return Election(self._connection, self.lock(key, value, ttl=ttl, hold_for_ttl=hold_for_ttl))


class Client(BaseClient[Asynchronous]):
    """The client for asyncio and Twisted. Its methods start at once, and return Deferreds that tasks can await too."""

    _loop_network: tuple[object, INetwork] | None = None

    @property
    def network(self) -> INetwork:
        """The network of the event loop that runs."""
        if self._connection.network is not None:
            return self._connection.network
        from txconsul.client.event_loop import current_network
        from txconsul.client.runtime.async_results import running_loop

        cached = self._loop_network
        if cached is None or cached[0] is not running_loop():
            cached = self._loop_network = running_loop(), current_network()
        return cached[1]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        closing = self.close()
        if not isinstance(error, GeneratorExit):  # the program has ended, and nothing can be awaited
            await closing


class BlockingClient(BaseClient[Blocking]):
    """The client for programs without an event loop. Its methods wait, and return their results."""

    _is_blocking = True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self.close()

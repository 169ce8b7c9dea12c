"""The client: everything starts here."""

from __future__ import annotations

import logging
import os
from collections.abc import Mapping
from types import TracebackType

from txconsul.client.async_results import starts
from txconsul.client.connection import Connection, Params
from txconsul.client.election import Election
from txconsul.client.kv import KV
from txconsul.client.locks import Lock
from txconsul.client.services import Services
from txconsul.client.sessions import Sessions
from txconsul.interfaces import INetwork
from txconsul.language.go.flags import Parsed
from txconsul.net.http.agent_settings import read_settings
from txconsul.net.http.http1 import Response
from txconsul.net.tls.certificates import TLSUnusable

#: Seconds for a request, unless it waits as a blocking query.
TIMEOUT = 30.0
#: Idle connections that stay open.
IDLE_MAX = 16
#: Seconds for which a lock is held without contact to the servers.
TTL = 15.0

_log = logging.getLogger(__name__)


class Client:
    """
    A client of one agent.

    What is not given is taken from the environment, as by C{consul}: C{CONSUL_HTTP_ADDR}, C{CONSUL_HTTP_TOKEN} and so
    on. Its methods return Deferreds that asyncio's tasks can await too.

    @ivar kv: the key-value store.
    @ivar services: registration and discovery of services.
    @ivar sessions: for locks of your own.
    """

    def __init__(
        self,
        address: str = "",
        *,
        token: str = "",
        datacenter: str = "",
        ca_file: str = "",
        client_cert: str = "",
        client_key: str = "",
        timeout: float = TIMEOUT,
        idle_max: int = IDLE_MAX,
        network: INetwork | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """
        @param address: C{host:port}, a URL, or C{unix://} and the path of a socket.
        @param ca_file: PEM file of the trusted authorities, instead of the system's.
        @param client_cert: PEM file of a certificate; C{client_key} is that of its key.
        @param timeout: seconds for a request. Blocking queries have more.
        @param idle_max: idle connections that stay open. With 0, L{close} is not necessary.
        @param network: by default that of the running event loop.
        @param environment: instead of the variables of this process.
        @raise ValueError: the address or a file cannot be used.
        """
        flags = {"http-addr": address, "token": token, "datacenter": datacenter, "ca-file": ca_file}
        flags |= {"client-cert": client_cert, "client-key": client_key}
        variables = os.environ if environment is None else environment
        settings = read_settings(Parsed(flags), variables, lambda text: _log.warning("%s", text))
        try:
            self._connection = Connection(settings, variables, timeout, idle_max, network)
        except TLSUnusable as error:
            raise ValueError(str(error)) from None
        self.kv = KV(self._connection)
        self.services = Services(self._connection)
        self.sessions = Sessions(self._connection)

    @property
    def network(self) -> INetwork:
        """The network of the event loop that runs."""
        return self._connection.network

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    @starts
    async def close(self) -> None:
        """Close the connections. The client can be used again."""
        await self._connection.close()

    @starts
    async def request(self, method: str, path: str, params: Params | None = None, body: bytes = b"") -> Response:
        """
        Send any request of the HTTP API.

        @param path: escaped, such as C{/v1/agent/self}.
        @return: the response; its C{json()} decodes the body.
        @raise Refused: the status is not from 200 to 299.
        """
        return await self._connection.request(method, path, params or {}, body)

    def lock(
        self,
        key: str,
        value: str | bytes = b"",
        *,
        ttl: float = TTL,
        lock_delay: float | None = None,
        wait: float | None = None,
    ) -> Lock:
        """
        A lock, for C{async with}. Others that use Consul's Go library or its convention can compete for it.

        @param key: of the key-value store. It must not exist, or be a lock.
        @param value: for others to read, such as the holder's name.
        @param ttl: seconds after which the lock is lost without contact to the servers; Consul allows 10 to 86400.
        @param lock_delay: seconds until others can acquire the lock after it was lost; by default C{ttl}, so that a
            holder without contact gives up first.
        @param wait: seconds after which to give up, with L{NotAcquired<txconsul.client.errors.NotAcquired>}; with 0, if
            the lock is not free now. By default it waits without end, but not for the first response of an agent.
        """
        data = value.encode() if isinstance(value, str) else value
        return Lock(self._connection, key, data, ttl=ttl, lock_delay=lock_delay, wait=wait)

    def election(self, key: str, value: str | bytes = b"", *, ttl: float = TTL) -> Election:
        """
        A candidate for leadership. All candidates use the same key; see L{lock} for the parameters.

        @param value: identifies this candidate, such as its address.
        """
        return Election(self._connection, self.lock(key, value, ttl=ttl))

"""
Registers the proxy itself, so that other services find its destination service.

Source: Consul's documentation of C{consul connect proxy -register}.
"""

from __future__ import annotations

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.task import LoopingCall
from twisted.logger import Logger

from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.settings import Public
from txconsul.errors import Unavailable
from txconsul.records.codec.apipath import api_path

#: The TTL of the proxy's check, in seconds. Three heartbeats are sent in that time.
TTL_SECONDS = 30
BEAT_SECONDS = TTL_SECONDS / 3


class SelfRegistration(Service):
    """While it runs, the proxy is registered on the agent, and its TTL check passes."""

    _log = Logger("txconsul.proxy")

    def __init__(self, agent: ProxyAgent, service: str, public: Public, suffix: str = "") -> None:
        """
        @param service: the destination service.
        @param suffix: of the registration's id, if a service has several proxies.
        """
        self._agent = agent
        self._service = service
        self._public = public
        self._id = "-".join(part for part in (service, "proxy", suffix) if part)
        self._heartbeats = LoopingCall(lambda: Deferred.fromCoroutine(self._heartbeat()))
        self._heartbeats.clock = agent.network.clock

    @property
    def _check_id(self) -> str:
        return f"{self._id}-ttl"

    def startService(self) -> None:
        super().startService()
        self._heartbeats.start(BEAT_SECONDS)

    def stopService(self) -> Deferred[None]:
        """See L{Service}. Deregisters the proxy."""
        super().stopService()
        self._heartbeats.stop()
        return Deferred.fromCoroutine(self._deregister())

    async def _heartbeat(self) -> None:
        """Update the TTL check. If the agent does not know it, register the proxy again."""
        try:
            await self._agent.request("PUT", api_path("/v1/agent/check/pass", self._check_id))
        except Unavailable:
            await self._register()

    async def _register(self) -> None:
        registration = {
            "Kind": "connect-proxy",
            "ID": self._id,
            "Name": f"{self._service}-proxy",
            "Address": self._public.address,
            "Port": self._public.port,
            "Proxy": {"DestinationServiceName": self._service},
            "Check": {
                "CheckID": self._check_id,
                "Name": "proxy heartbeat",
                "TTL": f"{TTL_SECONDS}s",
                "Notes": "The built-in proxy says that it is alive.",
                "Status": "passing",
            },
        }
        try:
            await self._agent.request("PUT", "/v1/agent/service/register", body=registration)
        except Unavailable as error:
            self._log.warn("Cannot register {id}: {error}", id=self._id, error=error)
        else:
            self._log.info("Registered {id}", id=self._id)

    async def _deregister(self) -> None:
        try:
            await self._agent.request("PUT", api_path("/v1/agent/service/deregister", self._id))
        except Unavailable as error:
            self._log.warn("Cannot deregister {id}: {error}", id=self._id, error=error)

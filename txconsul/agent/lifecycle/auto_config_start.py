"""What a client agent with C{auto_config} does before its parts are made."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from twisted.logger import Logger

from txconsul.agent.auto_config.client import AutoConfigRequest, ReceivedConfiguration
from txconsul.agent.cache.leaves.leaf_requests import SigningContext
from txconsul.agent.certificates.automatic import request_until_issued
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.environment import Environment
from txconsul.agent.links import make_links
from txconsul.agent.server.stores import Stores
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.interfaces import INetwork
from txconsul.metrics.metrics import Metrics
from txconsul.providers.network_services import NetworkServices
from txconsul.rpc.dialer import Dialer

_log = Logger("txconsul.agent")

_Read = Callable[[], Awaitable[AgentConfiguration]]


class AutoConfigStart:
    """A L{Preparation<txconsul.agent.lifecycle.pending_agent.Preparation>} that gets the servers' response."""

    subject = "auto_config"
    secured = None

    def __init__(
        self, configuration: AgentConfiguration, stores: Stores, network: INetwork, environment: Environment
    ) -> None:
        """@param configuration: from the user's files alone."""
        self._configuration = configuration
        self._stores = stores
        self._network = network
        self.services = NetworkServices(network.clock)
        self._environment = environment
        self.received = ReceivedConfiguration(
            configuration.data_dir, stores.files, stores.own_directory, has_own_key=bool(configuration.encrypt)
        )

    @property
    def settings(self) -> Mapping[str, object]:
        return self.received.settings

    async def run(self, read: _Read, is_running: Callable[[], bool]) -> AgentConfiguration:
        configuration = await self._stored_configuration(read)
        if configuration is not None:
            return configuration
        await self._request(is_running)
        return await read() if is_running() else self._configuration

    async def flush(self) -> None:
        await self.received.flush()

    async def _stored_configuration(self, read: _Read) -> AgentConfiguration | None:
        """Return the configuration with the servers' stored response; None if none is stored for this node."""
        received = self.received
        await received.read()
        if received.response is None:
            return None
        configuration = await read()
        stored = received.response.settings
        if (stored.get("node_name"), stored.get("datacenter")) != (configuration.node_name, configuration.datacenter):
            _log.warn(
                "auto_config: the stored configuration is for another node_name or datacenter path={path}",
                path=str(received.path),
            )
            received.response = None
            return None
        _log.info("auto_config: using the stored configuration path={path}", path=str(received.path))
        return configuration

    async def _request(self, is_running: Callable[[], bool]) -> None:
        configuration, stores, environment = self._configuration, self._stores, self._environment
        _log.info("auto_config: requesting the configuration from the servers; the agent starts when it has it")
        tls = InternalTLS(configuration)
        links = make_links(configuration, self._network, tls, Metrics(), services=self.services)
        await self.services.start(links.rpc)
        dialer = Dialer(links.rpc, tls.outgoing, bind_address=configuration.rpc_source_address)
        request = AutoConfigRequest(configuration, self.received, self._network, dialer, stores.configuration)
        signing = SigningContext(
            stores.signing,
            environment.random.randbytes,
            environment.fork_random(),
            environment.now_utc,
            self._network.clock,
        )
        await request_until_issued(request, configuration, signing, self.received.store, is_running)

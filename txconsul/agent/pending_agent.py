"""
The start of a client agent with C{auto_config}. The parts of an agent are made from its configuration, so there is no
agent before the response of the servers is known.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.agent import Agent, reopen_log
from txconsul.agent.auto_config.client import AutoConfigRequest, ReceivedConfiguration
from txconsul.agent.certificates.automatic import request_until_issued
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.configuration.agent_configuration import AgentConfiguration
from txconsul.agent.environment import Environment
from txconsul.agent.links import make_links
from txconsul.agent.logs.file import LogFile
from txconsul.agent.mesh.leaf_requests import SigningContext
from txconsul.agent.server.stores import Stores
from txconsul.agent.timers import cancel
from txconsul.interfaces import INetwork
from txconsul.metrics.metrics import Metrics
from txconsul.rpc.dialer import Dialer

_log = Logger("txconsul.agent")


class PendingAgent(Service):
    """Reads or requests the configuration, and then makes and starts the agent. It owns the stores."""

    def __init__(
        self,
        configuration: AgentConfiguration,
        stores: Stores,
        network: INetwork,
        environment: Environment,
        failed: Callable[[Failure], object],
        reread: Callable[[Mapping[str, object]], AgentConfiguration],
        make_agent: Callable[[AgentConfiguration, Callable[[], AgentConfiguration], ReceivedConfiguration], Agent],
    ) -> None:
        """
        @param configuration: from the user's files alone.
        @param reread: reads them again, above the given settings.
        @param make_agent: gets the whole configuration, the function for its reloads, and the response.
        """
        self._configuration = configuration
        self._stores = stores
        self._network = network
        self._environment = environment
        self._failed = failed
        self._reread = reread
        self._make_agent = make_agent
        self._received = ReceivedConfiguration(configuration.data_dir, stores.files)
        self._starting: Deferred[None] | None = None
        self._agent: Agent | None = None

    def startService(self) -> None:
        """Get the configuration, and start the agent. An error ends the agent, unless a retry may help."""
        super().startService()
        self._starting = Deferred.fromCoroutine(self._start()).addErrback(self._on_failure)

    def _on_failure(self, reason: Failure) -> None:
        if not reason.check(CancelledError):
            self._failed(reason)

    def _read_configuration(self) -> AgentConfiguration:
        return self._reread(self._received.settings)

    async def _start(self) -> None:
        configuration = await self._stored_configuration()
        if configuration is None:
            await self._request()
            if not self.running:
                return
            configuration = await self._stores.configuration.run(self._read_configuration)
        self._agent = self._make_agent(configuration, self._read_configuration, self._received)
        self._agent.startService()

    async def _stored_configuration(self) -> AgentConfiguration | None:
        """The configuration with the stored response; None if there is none for this node."""
        received = self._received
        await received.read()
        if received.response is None:
            return None
        configuration = await self._stores.configuration.run(self._read_configuration)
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

    async def _request(self) -> None:
        configuration, stores, environment = self._configuration, self._stores, self._environment
        _log.info("auto_config: requesting the configuration from the servers; the agent starts when it has it")
        tls = InternalTLS(configuration)
        links = make_links(configuration, self._network, tls, Metrics())
        dialer = Dialer(links.rpc, tls.outgoing, bind_address=configuration.rpc_source_address)
        request = AutoConfigRequest(configuration, self._received, self._network, dialer, stores.configuration)
        signing = SigningContext(
            stores.signing,
            environment.random.randbytes,
            environment.fork_random(),
            environment.now_utc,
            self._network.clock,
        )
        await request_until_issued(request, configuration, signing, self._received.store, lambda: bool(self.running))

    def hang_up(self, log_file: LogFile | None) -> None:
        """Handle SIGHUP; see L{Agent.hang_up}."""
        if self._agent is not None:
            self._agent.hang_up(log_file)
        elif self.running:
            reopen_log(log_file, self._stores.configuration)
            _log.warn("No reload: the agent still waits for auto_config. Restart it to change that block")

    def leave_at(self, signal_number: int) -> Deferred[None] | None:
        """See L{Agent.leave_at}."""
        return None if self._agent is None else self._agent.leave_at(signal_number)

    def stopService(self) -> Deferred[None]:
        """Stop the requests or the agent, and close the stores."""
        super().stopService()
        cancel(self._starting)
        return Deferred.fromCoroutine(self._stop()) if self._agent is None else self._agent.stopService()

    async def _stop(self) -> None:
        await self._received.flush()
        await self._stores.close()
        _log.info("Stopped")

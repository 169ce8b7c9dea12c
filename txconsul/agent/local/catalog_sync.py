"""
What an agent writes to the catalog while it runs: its node, its services and checks, and its network coordinate.

An agent reports its coordinate every 15 to 30 s, less often with more than 960 members. The leader writes it up to 5 s
later.

Source: Consul's documentation of anti-entropy and of network coordinates.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import msgspec
from twisted.internet.defer import Deferred

from txconsul import CONSUL_VERSION
from txconsul.agent.local.antientropy import AntiEntropy
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.pools.coordinate_sender import CoordinateSender
from txconsul.agent.pools.pools import Pools
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.agent.tokens.default_token import with_token
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.door_context import DoorContext
from txconsul.door.rate_limits import RateLimiter
from txconsul.interfaces import INetwork
from txconsul.leader.catalog.member_registration import own_registration
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.system.scheduling.timers import ReportingMultiService


def registration_of(configuration: AgentConfiguration, node_id: str) -> RegisterRequest:
    """The catalog registration of the agent's own node."""
    return own_registration(
        datacenter=configuration.datacenter,
        node=configuration.node_name,
        node_id=node_id,
        address=configuration.advertise_address,
        port=configuration.ports.server,
        grpc_port=configuration.ports.grpc,
        grpc_tls_port=configuration.ports.grpc_tls,
        read_replica=configuration.read_replica,
        version=CONSUL_VERSION,
        tagged_addresses=dict(configuration.tagged_addresses),
        node_meta=dict(configuration.node_meta),
        locality=configuration.locality,
    )


def _node_of(registration: RegisterRequest) -> RegisterRequest:
    """The part of the node's registration that every registration of a service or check repeats."""
    return msgspec.structs.replace(registration, service=None, check=None)


class CatalogSync(ReportingMultiService):
    """
    Synchronizes the agent's services and checks with the catalog (anti-entropy), and sends its coordinate.

    Start it only when the agent runs all its services and checks. Anti-entropy deregisters the services and checks of
    this node that the agent does not run, and the sessions that depend on them end.

    @ivar anti_entropy: keeps the node's services and checks in the catalog equal to the agent's.
    """

    def __init__(
        self,
        configuration: AgentConfiguration,
        registration: RegisterRequest,
        local: LocalState,
        entries: ServiceEntries,
        door: RateLimiter,
        context: DoorContext,
        register: Callable[[RegisterRequest], object],
        pools: Pools,
        tokens: AgentTokens,
        network: INetwork,
        rng: Random,
    ) -> None:
        """
        Make the anti-entropy of the agent's node, and the sender of its coordinates.

        @param registration: see L{registration_of}.
        @param door: takes the agent's own requests.
        @param register: passes a changed registration to the agent's server, if it has one.
        """
        super().__init__()
        self._register = register
        self._entries = entries
        entries.change_agent_token(tokens.agent)
        tokens.listen(lambda: entries.change_agent_token(tokens.agent))

        def members() -> int:
            return len(pools.lan.core.members)

        self.anti_entropy = AntiEntropy(
            local,
            door,
            _node_of(registration),
            network.clock,
            rng,
            members,
            tokens if configuration.acl.sends_tokens else None,
            context.metrics,
        )
        self.anti_entropy.setServiceParent(self)
        if not configuration.disable_coordinates:
            sender = CoordinateSender(
                with_token(door, lambda: tokens.agent, configuration.acl),
                configuration.datacenter,
                configuration.node_name,
                lambda: context.position,
                members,
                network.clock,
                rng,
                is_stopping=lambda: context.closing,
            )
            sender.setServiceParent(self)

    def change(self, registration: RegisterRequest) -> None:
        """Change the registration of the agent's own node."""
        self._register(registration)
        self.anti_entropy.change_node(_node_of(registration))

    def when_synced(self) -> Deferred[None] | None:
        """
        Return a Deferred that fires when the agent's last changes are in the catalog, or cannot be written soon; None
        if they are there. It also waits for the config entries of a new proxy.
        """
        fetched = self._entries.when_fetched()
        if fetched is None:
            return self.anti_entropy.when_synced()
        return fetched.addCallback(lambda _: self.anti_entropy.when_synced())

    def leave(self) -> None:
        """Stop writing to the catalog: another write would register the leaving node again."""
        if self.parent is not None:
            self.disownServiceParent()

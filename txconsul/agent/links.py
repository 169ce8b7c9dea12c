"""Make the network of each of the agent's links, with the transport that the configuration names."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from txconsul.agent.configuration.agent_configuration import Configuration
from txconsul.agent.configuration.merged_values import Values
from txconsul.agent.listeners.limited_network import LimitedNetwork
from txconsul.errors import TxconsulError
from txconsul.interfaces import IMetricSink, INetwork
from txconsul.plugins import TRANSPORTS
from txconsul.transports.context import AgentTLS, Link, ServerName, Traffic, TransportContext


class Links(NamedTuple):
    """
    The networks of an agent. All other connections, such as those of health checks, use the default network.

    @ivar lan: LAN gossip.
    @ivar rpc: the server port, and connections to the servers of this datacenter.
    @ivar wan_calls: connections to the servers of other datacenters.
    @ivar clients: the listeners for HTTP, DNS and gRPC.
    """

    lan: INetwork
    rpc: INetwork
    wan_gossip: INetwork
    wan_calls: INetwork
    clients: INetwork


def make_links(
    configuration: Configuration,
    below: LimitedNetwork,
    tls: AgentTLS,
    metrics: IMetricSink,
    server_at: Callable[[str, int], ServerName | None],
) -> Links:
    """
    Ask the configured transports for their networks. Nothing is opened.

    @raise ConfigurationError: a transport is not installed, or refuses its options.
    """

    def make(link: Link, traffic: Traffic) -> INetwork:
        if link == "wan" and not configuration.server:
            return below
        choice = configuration.transports.choice(link)
        context = TransportContext(
            link=link,
            traffic=traffic,
            datacenter=configuration.datacenter,
            node_name=configuration.node_name,
            is_server=configuration.server,
            tls=tls,
            metrics=metrics,
            server_at=server_at,
        )
        try:
            return below.with_same_limits(TRANSPORTS.get(choice.name).network(dict(choice.options), below, context))
        except (TxconsulError, ValueError) as error:
            key = f"transports.{link}"
            raise Values({}, dict(configuration.origins)).refusal(f"{key}: {choice.name}: {error}", key) from error

    return Links(
        lan=make("lan", "gossip"),
        rpc=make("rpc", "calls"),
        wan_gossip=make("wan", "gossip"),
        wan_calls=make("wan", "calls"),
        clients=make("clients", "requests"),
    )

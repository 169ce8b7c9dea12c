"""Make the network of each of the agent's links, with the transport that the configuration names."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from twisted.application.service import IService
from twisted.python.components import proxyForInterface
from zope.interface import Invalid
from zope.interface.verify import verifyObject

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.sections.transports import LINKS, hide_secrets, installed_transports
from txconsul.errors import ConfigurationError, TxconsulError
from txconsul.interfaces import IMetricSink, INetwork, ITransportProvider
from txconsul.net.tls.certificates import TLSUnusable
from txconsul.providers.network_services import NetworkServices
from txconsul.providers.plugin_calls import PluginCaller, is_built_in, plugin_log
from txconsul.providers.plugin_proxies import network_proxy
from txconsul.system.process.plugin_loading import TRANSPORTS, PluginError, describe_import_errors
from txconsul.transports.context import AgentTLS, Link, ServerName, Traffic, TransportContext


class TransportFileError(ConfigurationError):
    """A transport cannot read a file. The same configuration may work on another machine."""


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


#: What each field of L{Links} is for.
_USES: tuple[tuple[Link, Traffic], ...] = (
    ("lan", "gossip"),
    ("rpc", "calls"),
    ("wan", "gossip"),
    ("wan", "calls"),
    ("clients", "requests"),
)


def make_links(
    configuration: AgentConfiguration,
    below: INetwork,
    tls: AgentTLS,
    metrics: IMetricSink,
    server_at: Callable[[str, int], ServerName | None] = lambda host, port: None,
    gateways_to: Callable[[str], Sequence[tuple[str, int]]] = lambda datacenter: (),
    services: NetworkServices | None = None,
) -> Links:
    """
    Ask the configured transports for their networks. Nothing is opened.

    @param services: gets the networks, so that the caller can start those that it uses.
    @raise ConfigurationError: a transport is not installed, is broken, or refuses its options.
    @raise TransportFileError: a transport cannot read a file, and nothing else is wrong.
    """
    if IService.providedBy(below):  # its owner starts and stops it, so no wrapper may pass these calls on
        below = proxyForInterface(INetwork)(below)
    networks, file_errors = [], []
    providers = {link: _find_provider(configuration, link) for link in LINKS}
    gossip_settings = {
        ("lan", "gossip"): (configuration.serf_lan_advertise, configuration.serf_lan_allowed_cidrs),
        ("wan", "gossip"): (configuration.serf_wan_advertise, configuration.serf_wan_allowed_cidrs),
    }
    for link, traffic in _USES:
        if link == "wan" and not configuration.server:
            networks.append(below)
            continue
        advertise, allowed_cidrs = gossip_settings.get((link, traffic), (None, ()))
        context = TransportContext(
            link=link,
            traffic=traffic,
            datacenter=configuration.datacenter,
            node_name=configuration.node_name,
            is_server=configuration.server,
            tls=tls,
            metrics=metrics,
            server_at=server_at,
            advertised=None if advertise is None else (advertise.host, advertise.port),
            allowed_networks=tuple(allowed_cidrs),
            gateways_to=gateways_to,
        )
        try:
            networks.append(_make_network(configuration, providers[link], below, context, services))
        except TransportFileError as error:
            file_errors.append(error)
    if file_errors:
        raise file_errors[0]
    return Links(*networks)


def has_wan_link(configuration: AgentConfiguration) -> bool:
    """Whether the agent is in the WAN pool."""
    return configuration.server and configuration.serf_wan_bind is not None


def transports_in_use(configuration: AgentConfiguration) -> dict[str, str]:
    """The name of each link's transport. Options are left out, because any of them may be a secret."""
    links = [link for link in LINKS if link != "wan" or has_wan_link(configuration)]
    return {link: configuration.transports.choice(link).name for link in links}


def _find_provider(configuration: AgentConfiguration, link: str) -> ITransportProvider:
    name = configuration.transports.choice(link).name
    try:
        provider = TRANSPORTS.including(configuration.plugins).find(name)
    except PluginError as error:
        raise _refusal(configuration, link, str(error)) from None
    if provider is None:
        raise _refusal(configuration, link, f"unknown transport {name!r}{describe_import_errors()}")
    return provider


def _make_network(
    configuration: AgentConfiguration,
    provider: ITransportProvider,
    below: INetwork,
    context: TransportContext,
    services: NetworkServices | None,
) -> INetwork:
    name, options = configuration.transports.choice(context.link)
    hide = partial(hide_secrets, options=options)
    caller = PluginCaller(f"the transport {name!r}", provider, (TxconsulError,), PluginError, hide, log=None)

    def wrap(network: INetwork) -> INetwork:
        if network is not below and not is_built_in(provider):
            network = network_proxy(network, replace(caller, log=plugin_log(below.clock)))
        return network

    try:
        network: INetwork = caller.configure("network", dict(options), below, replace(context, wrap_network=wrap))
    except (TxconsulError, ValueError) as error:
        refusal = _refusal(configuration, context.link, f"{name}: {hide(str(error))}")
        if isinstance(error, OSError | TLSUnusable) or isinstance(error.__context__, OSError | TLSUnusable):
            refusal = TransportFileError(str(refusal), refusal.key, refusal.file)
        raise refusal from None  # the original text may have a secret
    try:
        if network is not below:
            verifyObject(INetwork, network, tentative=True)
    except Invalid:
        reason = f"{name}: the transport is broken: its result, a {type(network).__name__}, does not provide INetwork"
        raise _refusal(configuration, context.link, reason) from None
    wrapped = wrap(network)
    if services is not None:
        services.add(wrapped, network, replace(caller, expected=()))
    return wrapped


def _refusal(configuration: AgentConfiguration, link: str, reason: str) -> ConfigurationError:
    key = f"transports.{link}"
    message = f"{key}: {reason}; {installed_transports(configuration.plugins)}"
    return MergedValues({}, dict(configuration.origins)).refusal(message, key)

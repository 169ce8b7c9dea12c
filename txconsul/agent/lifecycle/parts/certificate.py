"""The certificate that the servers issue for a client agent. Only agents that get one import this module."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from typing import TYPE_CHECKING

from twisted.internet.interfaces import IOpenSSLClientConnectionCreator

from txconsul.agent.certificates.acceptance import AcceptanceCheck
from txconsul.agent.certificates.auto_encrypt import AutoEncryptRequest
from txconsul.agent.certificates.automatic import AutomaticCertificate, InitialRequest, own_subject
from txconsul.agent.certificates.stored_certificate import StoredCertificate
from txconsul.agent.joining.discovery import Discovery
from txconsul.agent.joining.retry_join_setup import resolve_entries
from txconsul.agent.joining.server_search import entry_source
from txconsul.agent.lifecycle.parts.basic import BasicParts
from txconsul.agent.lifecycle.parts.cluster import ClusterParts
from txconsul.agent.lifecycle.parts.local import LocalParts
from txconsul.agent.lifecycle.parts.requests import RequestParts
from txconsul.agent.lifecycle.reloading import Reloading
from txconsul.agent.reloadable import Part
from txconsul.agent.tokens.default_token import with_token
from txconsul.rpc.dialer import Dialer

if TYPE_CHECKING:
    from txconsul.agent.auto_config.client import AutoConfigRequest, ReceivedConfiguration


def add_certificate(
    basic: BasicParts,
    cluster: ClusterParts,
    requests: RequestParts,
    local: LocalParts,
    reloading: Reloading,
    received: ReceivedConfiguration | None,
    users: Callable[[], list[Part]],
) -> AutomaticCertificate:
    """
    Add the service that requests and renews the certificate.

    @param received: the response to C{auto_config}; None for C{auto_encrypt}.
    @param users: returns the parts that are reloaded for each new certificate.
    """
    configuration, tokens = basic.configuration, basic.tokens
    start, attempts = local.check_environment.start, count()

    def known_servers() -> list[str]:
        return [server.address for server in cluster.routing.router.locals()]

    async def find_servers() -> list[str]:
        configured = await resolve_entries(
            configuration.retry_join,
            configuration,
            basic.network,
            start,
            keep_ports=False,
            skip_slow=next(attempts) == 0,
        )
        return list(dict.fromkeys([*known_servers(), *configured]))

    def secure(datacenter: str) -> IOpenSSLClientConnectionCreator | None:
        """Stored CAs must not keep the agent from servers that its configuration accepts."""
        return cluster.tls.as_configured(datacenter) if certificate.is_refused else cluster.tls.outgoing(datacenter)

    request: InitialRequest
    if received is None:
        dialer = Dialer(cluster.links.rpc, secure, bind_address=configuration.rpc_source_address)
        request = AutoEncryptRequest(configuration.datacenter, dialer, basic.clock, tokens, find_servers)
    else:
        from txconsul.agent.auto_config.client import AutoConfigRequest

        request = AutoConfigRequest(
            configuration,
            received,
            basic.network,
            cluster.dialer,
            basic.stores.configuration,
            current=lambda: reloading.current,
            known_servers=known_servers,
            tokens=tokens,
        )
        _follow_key_and_servers(basic, cluster, local, reloading, received, request)
    cache = with_token(requests.cache, lambda: tokens.agent, configuration.acl)
    certificate: AutomaticCertificate = AutomaticCertificate(
        configuration,
        cluster.tls,
        request,
        cache,
        requests.signing,
        changed=lambda: reloading.renew(users),
        stored=StoredCertificate(
            basic.stored, basic.unconfirmed, cluster.tls, own_subject(configuration), received is not None
        ),
        acceptance=AcceptanceCheck(configuration.datacenter, cluster.dialer, basic.clock),
    )
    cluster.dialer.on_tls_error = certificate.on_tls_error
    certificate.setServiceParent(basic.parent)
    return certificate


def _follow_key_and_servers(
    basic: BasicParts,
    cluster: ClusterParts,
    local: LocalParts,
    reloading: Reloading,
    received: ReceivedConfiguration,
    request: AutoConfigRequest,
) -> None:
    from txconsul.agent.auto_config.moved_servers import MovedServers

    cluster.pools.when_open().addCallback(lambda _: received.follow_key(cluster.pools.lan.adopt_key))
    find = Discovery(basic.network, local.check_environment.start, basic.configuration.plugins).find
    moved = MovedServers(
        lambda: reloading.current,
        lambda entry: entry_source(entry, basic.configuration.ports.server, basic.network, find),
        request.gossip_addresses,
        basic.clock,
    )
    cluster.join_sources.append(moved.sources)

"""What a reload changes in the listeners."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from txconsul.agent.reloadable import Change, Part, at_once
from txconsul.configuration.agent_configuration import AgentConfiguration

if TYPE_CHECKING:
    from twisted.internet.ssl import CertificateOptions

    from txconsul.net.connection_limit import ClientLimit
    from txconsul.net.http_server.server import HTTPFactory
    from txconsul.net.tls.contexts import RenewableOptions


def certificates(renewable: RenewableOptions, read: Callable[[AgentConfiguration], CertificateOptions]) -> Part:
    """
    Reloads the certificates of listeners from their files, for new connections.

    @param renewable: the TLS options of the listeners.
    @param read: returns the options of a configuration.
    """

    def prepare(configuration: AgentConfiguration) -> Change:
        options = read(configuration)

        def change() -> None:
            renewable.options = options

        return change

    return prepare


def connections(factory: HTTPFactory) -> Part:
    """Reloads C{limits.http_max_conns_per_client}, for new connections."""

    def change(configuration: AgentConfiguration) -> None:
        factory.connections_per_client_max = configuration.limits.http_max_conns_per_client

    return at_once(change)


def grpc_connections(limit: ClientLimit) -> Part:
    """Reloads C{limits.grpc_max_conns_per_client}, for new connections."""

    def change(configuration: AgentConfiguration) -> None:
        limit.maximum = configuration.limits.grpc_max_conns_per_client

    return at_once(change)

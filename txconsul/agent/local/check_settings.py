"""Create the settings for health checks from the agent's configuration and its machine."""

from __future__ import annotations

import os

from txconsul.agent.checks.check_types import CheckEnvironment, cached_plugins
from txconsul.agent.checks.programs import program_starter
from txconsul.agent.local.running_checks import CheckLimits
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.interfaces import INetwork
from txconsul.net.dialing import OutgoingTLS
from txconsul.net.tls.certificates import ANONYMOUS, Identity, identity
from txconsul.net.tls.contexts import TLSLimits


def check_identity(configuration: AgentConfiguration, issued: Identity = ANONYMOUS) -> tuple[Identity, str]:
    """
    Return the client certificate for checks, and the default server name. That is empty: a check verifies the host of
    its address.

    @param issued: the certificate that the servers issued for this client, which is preferred.
    @raise TLSUnusable: a file is invalid.
    """
    if not configuration.enable_agent_tls_for_checks:
        return ANONYMOUS, ""
    own = configuration.tls.internal_rpc
    loaded = identity(own.cert_file, own.key_file, own.ca_file, own.ca_path)
    if issued.chain:
        loaded = issued._replace(trusted=(*loaded.trusted, *issued.trusted))
    return loaded, ""


def check_tls_limits(configuration: AgentConfiguration) -> TLSLimits:
    """Return the configured curves of C{tls.internal_rpc}, if checks use the agent's TLS settings."""
    uses_agent_tls = configuration.enable_agent_tls_for_checks
    return TLSLimits(curves=configuration.tls.internal_rpc.tls_ecdh_curves if uses_agent_tls else ())


def check_environment(configuration: AgentConfiguration, network: INetwork) -> CheckEnvironment:
    """
    Create what checks need from the agent: network, TLS settings, programs and plugins.

    @raise TLSUnusable: a file is invalid.
    """
    return CheckEnvironment(
        network,
        OutgoingTLS(*check_identity(configuration), check_tls_limits(configuration)),
        program_starter(network.clock),
        dict(os.environ),
        cached_plugins(configuration.plugins),
    )


def check_limits(configuration: AgentConfiguration) -> CheckLimits:
    """Return the limits for checks."""
    return CheckLimits(
        output_size_max=configuration.check_output_max_size,
        scripts_remote=configuration.enable_script_checks,
        scripts_local=configuration.enable_local_script_checks,
    )

"""Read the invitation that an agent was given, and compare it with the agent's settings."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping

from txconsul.agent.secure.agent_file import AgentFile, CannotSetUp
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.datacenter_validation import DatacenterNames
from txconsul.connect.ca.agents_authority import fingerprint
from txconsul.errors import mask_secrets
from txconsul.records.secure.cluster import CLIENT, DATACENTER
from txconsul.records.secure.invitation import Invitation, parse_invitation
from txconsul.system.process.child_processes import INVITATION_VARIABLE

_BYTES_MAX = 64 * 1024
_LINE_START = re.compile(r"\W*txconsul\d+\.[a-z]+\.eyJ")


def read_invitation(
    configuration: AgentConfiguration, variables: Mapping[str, str], *, may_be_pipe: bool = False
) -> Invitation | None:
    """
    Return the invitation with which this agent is to join a secured cluster, or None if it was given none. This
    function blocks.

    The invitation is read from the file that the setting C{invitation_file} names, or else from the variable
    C{TXCONSUL_INVITATION}.

    @param variables: the environment variables.
    @param may_be_pipe: whether the file may be a pipe, which can be read only once. If false, a pipe gives None.
    @raise CannotSetUp: the file cannot be read, or the text is not an invitation.
    """
    path = configuration.invitation_file
    text: str | bytes = variables.get(INVITATION_VARIABLE, "").strip()
    is_pipe = os.path.exists(path) and not (os.path.isfile(path) or os.path.isdir(path))
    if not (path or text) or (is_pipe and not may_be_pipe):
        return None
    if _LINE_START.match(path) and not os.path.exists(path):
        raise CannotSetUp(
            "invitation_file has the invitation itself. Write it into a file and give the name of that, or put it into"
            f" the variable {INVITATION_VARIABLE}"
        )
    source = f"invitation_file {mask_secrets(path)}" if path else INVITATION_VARIABLE
    try:
        if path:
            with open(path, "rb") as file:
                text = file.read(_BYTES_MAX)
        return parse_invitation(text)
    except OSError as error:
        raise CannotSetUp(f"{source}: {error.strerror}") from None
    except ValueError as error:
        raise CannotSetUp(f"{source}: {error}") from None


def is_of_own_cluster(invitation: Invitation, file: AgentFile) -> bool:
    """
    Return whether an invitation is for the cluster and datacenter that this agent already belongs to, judged by the
    root certificate that the invitation names.

    @param file: the content of C{secure/agent.json}, which has the root certificates that the agent knows.
    """
    assert file.credentials is not None
    authority = file.credentials.authority
    if invitation.role != DATACENTER:
        return invitation.fingerprint in map(fingerprint, (*authority.roots, *authority.links))
    # An invitation for a new datacenter names a root of the primary datacenter, which may have replaced that root
    # since. So the file also keeps the root of the invitation that was used. Files from releases before 0.4.0 lack this
    # root.
    others = () if file.server_copy is None else file.server_copy.cluster.datacenters
    known = {file.invitation_root, *(fingerprint(root) for other in others for root in other.authority.roots)}
    return invitation.new_datacenter == authority.datacenter and (
        not file.invitation_root or invitation.fingerprint in known
    )


def check_invitation(invitation: Invitation, configuration: AgentConfiguration) -> None:
    """
    Check that an invitation fits the agent's configuration, without asking a server.

    @raise CannotSetUp: the invitation is for another role, datacenter or domain.
    """
    if invitation.role == CLIENT and configuration.server:
        raise CannotSetUp(
            "the invitation is for the role client agent, but this is a server. Leave out -server, or use an invitation"
            " from 'txconsul invite create -server'"
        )
    if invitation.role != CLIENT and not configuration.server:
        raise CannotSetUp(
            "the invitation is for the role server, but this is a client agent. Add -server, or use an invitation from"
            " 'txconsul invite create' without options"
        )
    is_founder = invitation.role == DATACENTER
    if is_founder and configuration.read_replica:
        raise CannotSetUp("the invitation is for the first server of a datacenter, which cannot be a read_replica")
    if is_founder and configuration.serf_wan_bind is None:
        raise CannotSetUp("the invitation is for a new datacenter, but ports.serf_wan = -1 disables the WAN")
    primary = configuration.primary_datacenter
    if is_founder and "primary_datacenter" in configuration.origins and primary != invitation.datacenter:
        raise CannotSetUp(
            f"the invitation is from the primary datacenter {invitation.datacenter}, but primary_datacenter is set to"
            f" {primary} ({configuration.origins['primary_datacenter']}). Remove that setting"
        )
    check_names(configuration, datacenters_of(invitation).own, invitation.domain, "the invitation")


def datacenters_of(invitation: Invitation) -> DatacenterNames:
    """Return the names for an agent with this invitation. Only that of a new datacenter names the primary one."""
    if invitation.role == DATACENTER:
        return DatacenterNames(invitation.new_datacenter, invitation.datacenter)
    return DatacenterNames(invitation.datacenter)


def check_names(configuration: AgentConfiguration, datacenter: str, domain: str, source: str) -> None:
    """
    Raise an error if the agent's configuration sets a datacenter other than C{datacenter}, or a domain other than
    C{domain}.

    @param source: where the two expected names are from, such as "the invitation", for the error message.
    @raise CannotSetUp: a file or a flag sets another datacenter or domain.
    """
    for key, own, other, advice in (
        (
            "datacenter",
            configuration.datacenter,
            datacenter,
            "A new one needs 'txconsul invite create -new-datacenter'",
        ),
        ("domain", configuration.domain.removesuffix("."), domain, "DNS can answer for a second one with alt_domain"),
    ):
        if key in configuration.origins and own.lower() != other.lower():
            raise CannotSetUp(
                f"{source} is for the {key} {other}, but this agent's {key} is set to {own}"
                f" ({configuration.origins[key]}). Remove that setting. {advice}"
            )

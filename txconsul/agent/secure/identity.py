"""Checks that the file of a secured agent belongs to its data directory and to its settings."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from txconsul.agent.secure.agent_file import AgentFile, CannotSetUp, read_agent_file
from txconsul.agent.secure.given_invitation import check_names, datacenters_of, read_invitation
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.datacenter_validation import DatacenterNames
from txconsul.configuration.own_files import PROTECTION_FILE, SECURED_AGENT_FILE
from txconsul.configuration.protection_file import decode_record
from txconsul.errors import Corrupt, TxconsulError
from txconsul.records.secure.cluster import CLIENT, SERVER
from txconsul.remedies import invitations
from txconsul.storage.directory import load_node_id
from txconsul.storage.named_files import FilesInDirectory


def admitted_node_id(configuration: AgentConfiguration) -> str:
    """
    Return the node ID with which the servers have admitted this agent, or an empty string if the agent is not admitted.
    This function changes no file; call it before anything that changes a file.

    @raise CannotSetUp: C{secure/agent.json} is damaged, or belongs to another agent.
    """
    directory, files = configuration.data_dir, FilesInDirectory(configuration.data_dir)
    file = read_agent_file(files, directory)
    if file is None or file.credentials is None:
        return ""
    record = decode_record(files.read(PROTECTION_FILE))
    if record is not None and record.secured_key not in ("", file.key):
        raise CannotSetUp(
            f"{SECURED_AGENT_FILE} and {PROTECTION_FILE} in {directory} are from different agents. Put back this"
            f" agent's own {SECURED_AGENT_FILE}. If you are sure that it is the right one, delete {PROTECTION_FILE}"
        )
    try:
        stored_id = load_node_id(Path(directory, "node-id"))
    except Corrupt:  # it is written again
        stored_id = None
    check_identity(file, configuration, configuration.node_id.lower() or stored_id or file.node_id)
    return file.node_id


def learned_names(configuration: AgentConfiguration, variables: Mapping[str, str]) -> DatacenterNames:
    """
    Return the datacenters that the agent's file names, or else its invitation. This function blocks.

    The names are unknown if that cannot be read, which other checks report.

    @param variables: the environment variables.
    """
    with suppress(TxconsulError, OSError):
        file = read_agent_file(FilesInDirectory(configuration.data_dir), configuration.data_dir)
        if file is not None and file.credentials is not None:
            own = file.credentials.authority.datacenter
            return DatacenterNames(own, file.credentials.primary_datacenter or own)
        if (invitation := read_invitation(configuration, variables)) is not None:
            return datacenters_of(invitation)
    return DatacenterNames()


def check_identity(file: AgentFile, configuration: AgentConfiguration, node_id: str) -> None:
    """
    Check that the agent's node name, node ID, role, datacenter and domain are still those with which the servers have
    admitted it.

    @param file: the content of C{secure/agent.json}, which must have credentials.
    @raise CannotSetUp: the settings describe another agent.
    """
    credentials, path = file.credentials, os.path.join(configuration.data_dir, SECURED_AGENT_FILE)
    assert credentials is not None
    role = SERVER if configuration.server else CLIENT
    for what, stored, now, advice in (
        ("node name", file.node_name, configuration.node_name, f"with -node {file.node_name}"),
        ("node ID", file.node_id, node_id, f"with -node-id {file.node_id}"),
        ("role", credentials.role, role, "with -server" if credentials.role == SERVER else "without -server"),
    ):
        if stored != now:
            raise CannotSetUp(
                f"the {what} is now {now}, but {path} is for the {what} {stored}. If that file is from another agent,"
                f" put back the right one. Start {advice} if it is this agent's. For another {what}, invite it"
                f" again. {invitations.invite_again(file.node_name)}"
            )
    check_names(configuration, credentials.authority.datacenter, credentials.domain, path)

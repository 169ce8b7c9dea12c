"""The file of a secured agent, C{secure/agent.json}: all that it needs to start without any server."""

from __future__ import annotations

import os

from txconsul.configuration.own_files import SECURED_AGENT_FILE
from txconsul.connect.agents_authority import fingerprint
from txconsul.errors import TxconsulError
from txconsul.records.secure.cluster import Founding, RecordWithSecrets, ServerCopy, decode
from txconsul.records.secure.setup import Credentials
from txconsul.storage.named_files import NamedFiles


class CannotSetUp(TxconsulError):
    """The agent cannot start as a member of a secured cluster. The text has the cause and the remedy."""


class AgentFile(RecordWithSecrets, frozen=True):
    """
    @ivar private_key: the agent's only one. It is stored before any server learns its public key.
    @ivar credentials: None until an invitation is redeemed; the name and the ID of the node are empty then.
    @ivar founding: of the first server of a datacenter, until its state has all of it. Only then does it elect itself.
    @ivar is_founder: whether this is the server that has made the cluster.
    @ivar invitation_addresses: they may be names that still lead to the servers after these have moved.
    @ivar invitation_root: of the first server of a secondary datacenter: the fingerprint in its invitation.
    """

    credentials: Credentials | None = None
    founding: Founding | None = None
    invitation_addresses: tuple[str, ...] = ()
    invitation_root: str = ""
    is_founder: bool = False
    node_id: str = ""
    node_name: str = ""
    private_key: str = ""
    server_copy: ServerCopy | None = None

    @property
    def key(self) -> str:
        """The fingerprint of the agent's public key."""
        return fingerprint(self.private_key)


def read_agent_file(files: NamedFiles, data_dir: str) -> AgentFile | None:
    """
    Read the file; None if there is none.

    @raise CannotSetUp: it is damaged.
    """
    data = files.read(SECURED_AGENT_FILE)
    if data is None:
        return None
    try:
        file = decode(AgentFile, data)
        if not file.private_key:
            raise ValueError("it has no key")
    except ValueError as error:
        raise CannotSetUp(
            f"{os.path.join(data_dir, SECURED_AGENT_FILE)} is damaged: {error}. Put back a copy of it. Or use"
            " 'txconsul operator remove-agent' at another agent, and start with a new invitation and data directory"
        ) from None
    return file

"""The file of a secured agent, C{secure/agent.json}: all that it needs to start without any server."""

from __future__ import annotations

import os

from txconsul.configuration.own_files import SECURED_AGENT_FILE
from txconsul.connect.ca.agents_authority import fingerprint
from txconsul.errors import TxconsulError
from txconsul.records.secure.cluster import Founding, RecordWithSecrets, ServerCopy, decode
from txconsul.records.secure.setup import Credentials
from txconsul.remedies import invitations
from txconsul.storage.named_files import NamedFiles


class CannotSetUp(TxconsulError):
    """The agent cannot start as a member of a secured cluster. The text has the cause and the remedy."""


class AgentFile(RecordWithSecrets, frozen=True):
    """
    The content of C{secure/agent.json}: a secured agent's private key and credentials, and what else it needs to start
    without a server.

    @ivar private_key: the agent's only private key. It is stored before any server learns the public key.
    @ivar credentials: None until the agent has joined with an invitation. Until then, C{node_name} and C{node_id} are
        empty.
    @ivar founding: the certificate authority and the tokens that the first server of a new datacenter has generated,
        until they are in the Raft state. A server elects itself as the first leader only while this is set.
    @ivar is_founder: whether this server has created the cluster.
    @ivar invitation_addresses: the addresses in the invitation. They may be names that still lead to the servers after
        the servers have moved.
    @ivar invitation_root: the fingerprint of the root certificate in the invitation. Only the first server of a
        secondary datacenter has it.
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
        """Return the fingerprint of the agent's public key."""
        return fingerprint(self.private_key)


def read_agent_file(files: NamedFiles, data_dir: str) -> AgentFile | None:
    """
    Return the content of C{secure/agent.json}, the file with a secured agent's key and credentials. Return None if the
    file does not exist.

    @raise CannotSetUp: the file is damaged.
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
            f"{os.path.join(data_dir, SECURED_AGENT_FILE)} is damaged: {error}. {invitations.replace_agent_file()}"
        ) from None
    return file

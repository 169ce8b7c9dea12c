"""The guards of a secured server."""

from __future__ import annotations

from functools import partial

from txconsul.agent.environment import Environment
from txconsul.agent.secure.server_addresses import ConfirmedAddresses, identify
from txconsul.door.server_context import ServerContext
from txconsul.leader.secure.admission import SecuredAdmission
from txconsul.leader.secure.restore import SecuredRestore
from txconsul.leader.secure.writer import SecureWriter
from txconsul.rpc.dialer import Dialer


class SecuredGuards:
    """
    The checks with which a secured server admits members, confirms the addresses of servers, and rewrites restored
    snapshots. It implements L{ServerGuards<txconsul.leader.guards.ServerGuards>}.

    @ivar identify: asks the server at an address who it is.
    """

    def __init__(self, dialer: Dialer, environment: Environment, server: ServerContext) -> None:
        """
        Make a secured server's guards for admission, for the addresses of servers and for restores, and the writer of
        its state.
        """
        self.identify = partial(identify, dialer, server.clock, server.status.datacenter)
        self.admission = SecuredAdmission(server, self.identify)
        self.addresses = ConfirmedAddresses(self.identify, server.consensus, server.clock)
        self.writer = SecureWriter(server, environment.now_utc, environment.random.randbytes)
        self.rewriter = SecuredRestore(self.writer)

    def address_for_raft(self, id: str, gossiped: str) -> str:
        """
        Return the address at which Raft should reach the server C{id} if that server has moved, and otherwise an empty
        string.

        @param gossiped: the server's address in gossip. Gossip can be forged, so a new address is returned only after a
            TLS connection in the background has confirmed it.
        """
        return self.addresses.address_for_raft(id, gossiped)

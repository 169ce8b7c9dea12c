"""Helpers for the tests that make or end connections to servers."""

from txconsul.rpc.dialer import Peer
from txconsul.rpc.pool import ConnectionPool


def no_tls(datacenter: str) -> None:
    """For a C{Dialer}: never use TLS."""


def disconnect(pool: ConnectionPool, peer: Peer) -> None:
    """Send no more calls on the connections to a server, and close each after its last pending one."""
    for link in pool.links_to(peer):
        link.retire()

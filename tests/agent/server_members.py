"""Servers as members of a gossip pool, without agents."""

from unittest.mock import Mock

from txconsul.serf.members import Member, MemberStates
from txconsul.serf.messages import MemberStatus


def server_member(name, datacenter="dc1", **tags):
    """Return a living server at 10.0.0.1, with the gossip port 8302 and by default the server port 8300."""
    tags = {"role": "consul", "id": name, "dc": datacenter, "port": "8300", "vsn": "2", "build": "1.21.4:", **tags}
    return Member(name, bytes([10, 0, 0, 1]), 8302, tags, MemberStatus.ALIVE, bytes(6))


def pool_of(*members):
    """Return a mock of an open pool with these members."""
    pool = Mock()
    pool.core.name = "own"
    pool.node.members = MemberStates("own", 300)
    for member in members:
        pool.node.members.mark_joined(member)
    return pool

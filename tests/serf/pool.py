"""A pool of Serf nodes, on the network of tests.swim.pool."""

from random import Random
from typing import Any

from msgspec.structs import replace

from tests.swim.pool import Pool
from txconsul.serf.messages import MemberStatus
from txconsul.serf.node import SerfNode
from txconsul.serf.settings import Settings
from txconsul.swim.members import Address
from txconsul.swim.timing import LAN


class SerfPool(Pool[SerfNode]):
    """@ivar settings: of new nodes."""

    def __init__(self, count: int, seed: int = 1, loss: float = 0.0, **settings: Any) -> None:
        self.settings = replace(Settings(timing=LAN), **settings)
        super().__init__(count, seed, LAN, loss)

    def make(self, name: str, address: Address, **options: Any) -> SerfNode:
        """Create a node."""
        options = {"tags": {"role": "web"}, "refuse": None, "allows": None, **options}
        random = Random(self.random.random())
        return SerfNode(name, address, settings=self.settings, random=random, now=self.now, **options)

    def join(self, node: SerfNode) -> None:
        """Join a node through the first one."""
        self.do(node, lambda: node.join(self.address(0), self.now))

    def status(self, name: str) -> set[MemberStatus | None]:
        """Return all nodes' views of one member."""
        known = [node.members.get(name) for node in self.nodes.values()]
        return {None if member is None else member.status for member in known}

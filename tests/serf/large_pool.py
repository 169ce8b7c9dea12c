"""One Serf node among many members that exist only as entries of its tables."""

from random import Random

from txconsul.serf.messages import PushPullState, write
from txconsul.serf.node import SerfNode
from txconsul.serf.settings import Settings
from txconsul.serf.tags import write_tags
from txconsul.swim.messages import NodeState
from txconsul.swim.stream import PushPull
from txconsul.swim.timing import LAN

ADDRESS = (bytes([127, 0, 0, 2]), 8301)
TAGS = {"role": "node", "dc": "dc1", "segment": "", "vsn": "2", "vsn_min": "2", "vsn_max": "3", "build": "1.21.4:"}


def entry(number, **tags):
    """Return a client agent's entry in a push/pull."""
    meta = write_tags(TAGS | {"id": f"{number:036}"} | tags)
    vsn = bytes([1, 5, 2, 2, 5, 4])
    return NodeState(addr=ADDRESS[0], port=ADDRESS[1], incarnation=1, meta=meta, name=f"app-{number}", vsn=vsn)


def join_of(entries, left=()):
    """Return the join of a member that knows these entries."""
    times = {entry.name: 1 for entry in entries}
    return PushPull(True, entries, write(PushPullState(l_time=2, status_l_times=times, left_members=tuple(left))))


class LoneNode:
    """The node "me", with its time."""

    def __init__(self, refuse=None):
        self.now = 0.0
        options = {"settings": Settings(timing=LAN), "random": Random(1), "refuse": refuse, "allows": None}
        self.node = SerfNode("me", (bytes([127, 0, 0, 1]), 8301), tags={}, now=0.0, **options)

    def turns(self, seconds):
        """Let time pass, and yield the outputs of each turn."""
        end = self.now + seconds
        while self.node.next_deadline() <= end:
            self.now = self.node.next_deadline()
            self.node.wake(self.now)
            yield self.node.take_output()
        self.now = end

    def run(self, seconds):
        """Let time pass, and return the outputs."""
        return [output for outputs in self.turns(seconds) for output in outputs]

    def merge(self, state):
        """Merge a state, and return the outputs."""
        self.node.serve(state, self.now)
        return self.run(0.2)

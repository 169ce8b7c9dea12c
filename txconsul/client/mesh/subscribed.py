"""The state of one subscription of a process. This does no I/O."""

from __future__ import annotations

from math import inf
from typing import Any

from txconsul.client.mesh.instances import InstanceGroup
from txconsul.client.mesh.routes import Routes
from txconsul.records.mesh.subscriptions import CHAIN, INSTANCES, MeshSubscription

#: What the JSON of these kinds becomes, once for each update.
_CONVERTERS = {INSTANCES: InstanceGroup, CHAIN: Routes}


class Subscribed:
    """
    What a process has of one subscription. Only the runtime of its data plane changes the value; any thread reads it.

    @ivar value: None until it has arrived, and after the agent has withdrawn it.
    @ivar problem: the last error; empty if a value has followed it.
    @ivar digest: by which the agent recognizes the value; empty if the agent must send it again.
    @ivar is_outdated: whether the value is a stored one, and the process has had a newer one before.
    @ivar holders: how many servers and proxies keep it. Without any, it ends some time after C{used_at}.
    @ivar is_watched: whether an agent without streams is asked by blocking queries. If not, a use reads it again some
        time after C{read_at}.
    @ivar derived: what users have made of the value, with the values that it was made of.
    """

    def __init__(self, key: MeshSubscription) -> None:
        self.key = key
        self.value: Any = None
        self.problem = self.digest = ""
        self.is_outdated = self.is_watched = False
        self.holders = 0
        self.used_at = self.read_at = -inf
        self.derived: tuple[tuple[object, ...], Any] = ((), None)
        self._data: object = None
        self._index = 0

    def update(self, data: Any, index: int, digest: str = "", *, is_stored: bool) -> None:
        """Set the value from JSON. Ignore an older value that the agent had stored before it restarted in an outage."""
        is_outdated = is_stored and index < self._index
        self.problem = ""
        if is_outdated and self.value is not None:
            return
        if self.value is None or data != self._data:
            self.value = _CONVERTERS[self.key.kind](data) if self.key.kind in _CONVERTERS else data
        self._data, self.is_outdated = data, is_outdated
        self.digest = "" if is_outdated else digest
        if not is_outdated:
            self._index = index

    def fail(self, problem: str, *, is_withdrawn: bool) -> None:
        """Take an error. @param is_withdrawn: the value must not be used any more, as when the token is refused."""
        self.problem, self.digest = problem, ""
        if is_withdrawn:
            self.value = self._data = None

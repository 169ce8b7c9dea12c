"""
The limits of the use of stored items. They replace a server's responses, so an item is used only while it is young
enough, comes from this agent's cluster, and is needed by the agent or one of its services.

An item ages from its last confirmation. Its file has that time, and the note of the contact has later ones. The note
names versions of items, so it gives no time to a file that was deleted or replaced, and is put back.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from math import inf

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.files import FileContent
from txconsul.agent.stored.item_records import ClusterMarks, StoredItem
from txconsul.records.catalog.services import NodeService

#: Seconds that the clock may be before the last contact. Beyond that, the age of the items is unknown.
CLOCK_ERROR_SECONDS = 600.0
#: The most IDs of servers that are noted.
SERVERS_MAX = 64

#: The owner of items whose native service has deregistered itself. No service has this ID.
_RESTARTING = ""


class UseLimits:
    """
    Decides which stored items may be used. It neither writes nor deletes any.

    @ivar contact_utc: the last contact with a server, in seconds since 1970.
    @ivar cluster: where the items come from; None if that is not known.
    """

    def __init__(
        self, clock: IReactorTime, now_utc: Callable[[], float], datacenter: str, node_id: str, max_age: float
    ) -> None:
        """Begin without a contact and without a cluster. C{max_age} is in seconds."""
        self.max_age = max_age
        self.contact_utc = self._contact_at = -inf  # the second is by the reactor's clock
        self.cluster: ClusterMarks | None = None
        self._clock, self._now_utc = clock, now_utc
        self._datacenter, self._node_id = datacenter, node_id
        #: The owners that are not registered, but keep their items until the next contact with a server.
        self._restarting = {_RESTARTING}

    def refusal(self, files: Collection[FileContent]) -> str:
        """Return why none of the files of an earlier run may be used; empty if they may."""
        age = self._now_utc() - max(file.contact for file in files)
        if any(file.datacenter != self._datacenter for file in files):
            return "it is of another datacenter"
        if any(file.node_id not in ("", self._node_id) for file in files):
            return "an agent with another node ID has written it"
        if age < -CLOCK_ERROR_SECONDS:
            return f"the clock went back by {round(-age)}s or more"
        return "it is older than cache.persist_max_age" if age > self.max_age else ""

    def age(self, item: StoredItem | None = None) -> float:
        """
        Return the age of the data cached on disk: the seconds since the agent's last contact with a server.

        @param item: an item whose own age is wanted. If it is outdated, it ages from its last confirmation by a server.
        """
        now = self._now_utc()
        age = max(self._clock.seconds() - self._contact_at, now - self.contact_utc)
        return age if item is None or item.outdated_since is None else max(age, now - item.outdated_since)

    def is_expired(self, item: StoredItem | None = None) -> bool:
        """Return whether the L{age} of an item, or of all data, is above the maximum."""
        return self.age(item) > self.max_age

    def restore_contact(self, utc: float) -> float:
        """Take the last contact from an earlier run. Return when its data expires, by the reactor's clock."""
        self.contact_utc, self._contact_at = utc, self._clock.seconds() - max(self._now_utc() - utc, 0.0)
        return self._contact_at + self.max_age

    def note_contact(self, items: Iterable[StoredItem]) -> bool:
        """
        Record that a server has just responded. If the clock was set back, correct the times of the items.

        @return: whether their files must be written again, since the next start would refuse the times in them.
        """
        previous_utc, self.contact_utc, self._contact_at = self.contact_utc, self._now_utc(), self._clock.seconds()
        if self.contact_utc >= previous_utc - CLOCK_ERROR_SECONDS:
            return False
        for item in items:
            if item.outdated_since is not None:
                item.outdated_since -= previous_utc - self.contact_utc
        return True

    def note_cluster(self, cluster: ClusterMarks) -> None:
        """Record the present cluster. Its servers that are down stay known, since they may be the first to return."""
        if self.cluster is not None and self.cluster.is_same_cluster(cluster):
            servers = (*cluster.servers, *[id for id in self.cluster.servers if id not in cluster.servers])
            cluster = ClusterMarks(cluster.roots, tuple(sorted(servers[:SERVERS_MAX])), cluster.trust_domain)
        self.cluster = cluster

    def note_removal(self, service: NodeService) -> None:
        """
        Record that a service was deregistered. A native service does that at each restart of its program. Its items
        stay until a server responds, since during an outage it could not get them again.
        """
        if service.connect.native:
            self._restarting.add(service.id)

    def end_restarts(self) -> bool:
        """Stop keeping items for deregistered native services. Return whether there may be such items."""
        restarting, self._restarting = self._restarting, set()
        return bool(restarting)

    def ownerless(
        self, items: Iterable[StoredItem], is_registered: Callable[[str], bool]
    ) -> list[tuple[StoredItem, list[str]]]:
        """Return each item whose services are all deregistered, with its new owners; none if it must be deleted."""
        restarting, self._restarting = self._restarting, set()
        orphans = []
        for item in items:
            if item.owners and not any(map(is_registered, item.owners)):
                new_owners = [_RESTARTING] if item.owners & (restarting | self._restarting) else []
                self._restarting.update(new_owners)
                orphans.append((item, new_owners))
        return orphans

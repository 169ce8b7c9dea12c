"""Replication of keys between datacenters: what is copied, and how far it is. Consul has no such records."""

from __future__ import annotations

from typing import Annotated, NamedTuple

from txconsul.records.base import OMIT_JSON, DurationText, Record, Time, Uint
from txconsul.records.raft.log import NO_TIME


class KeySet(NamedTuple):
    """All keys with a prefix, except those with one of some longer prefixes."""

    prefix: str
    exclude: tuple[str, ...] = ()

    def common(self, other: KeySet) -> KeySet | None:
        """The keys in both sets, or None."""
        prefix = max(self.prefix, other.prefix, key=len)
        exclude = {*self.exclude, *other.exclude}
        for key_set in (self, other):
            if not prefix.startswith(key_set.prefix) or prefix.startswith(key_set.exclude):
                return None
        return KeySet(prefix, tuple(sorted(name for name in exclude if name.startswith(prefix))))

    def with_prefix(self, old: str, new: str) -> KeySet:
        """This set of keys, with the prefix C{old} replaced by C{new}. C{prefix} starts with C{old}."""
        return KeySet(new + self.prefix[len(old) :], tuple([new + name[len(old) :] for name in self.exclude]))


class KeyCopy(Record, frozen=True):
    """
    One row of the setting C{kv_replication}.

    @ivar prefix: of the keys in the source datacenter.
    @ivar destination: what the copies start with instead of it.
    @ivar exclude: prefixes of keys in the source that are not copied. Each starts with C{prefix}.
    """

    prefix: str = ""
    source_datacenter: str = ""
    destination: str = ""
    exclude: tuple[str, ...] = ()

    @property
    def read(self) -> KeySet:
        """The keys in the source datacenter."""
        return KeySet(self.prefix, self.exclude)

    @property
    def written(self) -> KeySet:
        """The keys in the destination."""
        return self.read.with_prefix(self.prefix, self.destination)


class KeyReplication(KeyCopy, frozen=True):
    """@ivar token: the secret for requests to the source datacenter; empty for C{acl.tokens.replication}."""

    token: str = ""


class KeyReplicationStatus(KeyCopy, frozen=True):
    """
    How far the replication is.

    @ivar index: the index of the source that has been copied; 0 if unknown.
    @ivar lag: for how long the keys have not been known to be equal, in ns; 0 while they are.
    @ivar last_success: when they were last seen to be equal.
    @ivar error: why they are not.
    """

    index: Uint = 0
    lag: DurationText = 0
    last_success: Time = NO_TIME
    error: Annotated[str, OMIT_JSON] = ""


class KeyReplications(Record, frozen=True):
    """All of a datacenter."""

    replications: tuple[KeyReplicationStatus, ...] = ()

"""The clusters from which a datacenter replicates, and the confirmation of another one. Consul has no such records."""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, Record
from txconsul.records.query import WriteRequest


class ConfirmSourceRequest(WriteRequest, frozen=True):
    """
    Accept the cluster that now responds as a source of replication.

    @ivar source: its datacenter; empty for the primary.
    @ivar dry_run: only list what would be deleted.
    """

    source: str = ""
    dry_run: bool = False


class PendingDeletions(Record, frozen=True):
    """
    What one replication deletes in this datacenter when it continues.

    @ivar subject: what it copies, such as C{ACL tokens}.
    @ivar stored: the number of copies here, of which the source lacks C{deleted}.
    @ivar names: of the first ones that it lacks.
    @ivar error: why the source's records cannot be listed. Then all may be deleted.
    @ivar overwritten: the names of the first ACL objects, config entries or keys that differ at the source.
    """

    subject: str = ""
    stored: int = 0
    deleted: int = 0
    names: tuple[str, ...] = ()
    error: str = ""
    overwritten: tuple[str, ...] = ()


class SourceConfirmation(Record, frozen=True):
    """
    @ivar paused: whether replication was paused before this request.
    @ivar replaces_roots: whether the mesh gets another trust domain, so that all its certificates are replaced.
    @ivar own_losses: counts what a datacenter loses that was its own primary; empty in any other.
    @ivar undoes_writes: the source is the same cluster, but it would undo writes of keys since a promotion.
    """

    source: str = ""
    paused: bool = False
    deletions: tuple[PendingDeletions, ...] = ()
    replaces_roots: bool = False
    own_losses: str = ""
    undoes_writes: Annotated[bool, OMIT_JSON] = False

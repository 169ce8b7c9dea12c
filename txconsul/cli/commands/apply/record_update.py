"""
How a run changes the records of its set.

Before its first write, it records the objects as it has found them, and flags its changes as pending. Afterwards it
merges in what it has done. A run that is killed leaves the flags, and the next one accepts either state.
"""

from __future__ import annotations

from collections.abc import Container

from txconsul.cli.commands.apply.comparison import SetComparison
from txconsul.cli.commands.apply.directory import SetDirectory
from txconsul.cli.commands.apply.findings import Findings, ProblemKind, RunStopped
from txconsul.cli.commands.apply.kinds.keys import KEYS
from txconsul.cli.commands.apply.last_runs import LastRuns, lacks_record
from txconsul.cli.commands.apply.objects import Objects, SetChange, SetKind
from txconsul.cli.commands.apply.record import LastRun
from txconsul.cli.commands.apply.record_format import OBJECTS_MAX, RecordedVersion, digest_of, receipt_key
from txconsul.cli.objects.datacenter_client import ClusterClient, NeededPermission
from txconsul.records.codec.apipath import key_path

#: How often a record is read again while other runs write it.
_TRIES = 5


class RecordUpdate:
    """The writes of a run to one record. Its methods raise L{txconsul.cli.command_call.Failed}."""

    def __init__(
        self, kind: SetKind, record: LastRun, found: dict[int, RecordedVersion], changes: list[SetChange]
    ) -> None:
        """
        Prepare the update of a record.

        @param found: the versions that hold as long as none of the changes is made.
        """
        pending = {digest_of(change.target.id): _pending_version(change) for change in changes}
        self.kind = kind
        self.record = record._replace(versions=found | pending)
        self._found = found
        self._outcomes = {digest: found.get(digest) for digest in pending}
        self._may_be_pending = False

    @property
    def keys(self) -> list[str]:
        """The keys that the run writes for this record."""
        return [self.record.key, *([receipt_key(self.record.owner)] if self.kind is KEYS and self._outcomes else [])]

    def begin(self) -> None:
        """Write the record with the pending changes."""
        self._may_be_pending = True  # also if the request has no response
        if not self.record.write():
            self._may_be_pending = False
            raise RunStopped(ProblemKind.CONFLICT, f"another run of the set {self.record.owner} has come in between")

    def note(self, made: SetChange) -> None:
        """Remember a change that has been made."""
        self._outcomes[digest_of(made.target.id)] = None if made.is_deletion else RecordedVersion(made.target.version)

    def leave_pending(self, change: SetChange) -> None:
        """Remember that a change may or may not have been made."""
        del self._outcomes[digest_of(change.target.id)]

    def end(self) -> None:
        """Record the outcomes of the changes, except where an overlapping run has recorded later ones."""
        if not (self._may_be_pending and self._outcomes):
            return
        for _ in range(_TRIES):
            current = LastRun.read(self.record.datacenter, self.record.owner, self.record.folder)
            versions: dict[int, RecordedVersion | None] = {**current.versions}
            for digest, outcome in self._outcomes.items():
                recorded = versions.get(digest)
                if recorded == self._found.get(digest) or (recorded and recorded.is_pending):
                    versions[digest] = outcome
            merged = {digest: version for digest, version in versions.items() if version is not None}
            if (
                merged == current.versions
                or self.record._replace(modify_index=current.modify_index, versions=merged).write()
            ):
                self._may_be_pending = False
                return
        raise RunStopped(ProblemKind.CONFLICT, f"other runs keep writing the record {self.record.key}")


def plan_updates(
    last_runs: LastRuns,
    files: SetDirectory,
    stored: Objects,
    comparison: SetComparison,
    unlisted: Container[SetKind],
    findings: Findings,
) -> list[RecordUpdate]:
    """Return the updates of the records that are out of date, or whose objects change, in their order."""
    updates = []
    forgotten = {one.id for one in comparison.forgotten}
    for kind, record in last_runs.own.items():
        if kind in unlisted:
            continue
        changes = [change for change in comparison.changes if change.target.kind is kind]
        named = {digest_of(id) for id, one in files.objects.items() if one.kind is kind}
        seen = {digest_of(id): one for id, one in stored.items() if one.kind is kind}
        recorded, owners, key_prefix = dict(record.versions), {record.owner}, ""
        may_be_hidden = False
        if kind is KEYS:
            key_prefix = files.key_prefix
            may_be_hidden = key_path(key_prefix) in record.datacenter.filtered
            _check_key_prefix(record, key_prefix, recorded.keys() - seen.keys() - named, findings)
            if (former := last_runs.former.get(kind)) and (moved := named & former.versions.keys()):
                # This comes first, or that set's -prune could delete a key of this one.
                rest = {digest: version for digest, version in former.versions.items() if digest not in moved}
                updates.append(RecordUpdate(kind, former, rest, []))
                recorded = {digest: former.versions[digest] for digest in moved} | recorded
                owners.add(former.owner)
        unseen = {digest: version for digest, version in recorded.items() if digest not in seen}
        found = _still_recorded(unseen, named, may_be_hidden)
        for digest, one in seen.items():
            is_own = one.claim.owner in owners if digest in named else one.claim.owner == record.owner
            if not is_own or one.id in forgotten:
                continue
            if not one.claim.is_edited or (digest in named and one.has_content_of(files.objects[one.id])):
                found[digest] = RecordedVersion(one.version)
            elif digest in recorded:
                found[digest] = RecordedVersion(recorded[digest].version)
        if changes or found != record.versions or (found and key_prefix != record.key_prefix):
            updates.append(RecordUpdate(kind, record._replace(key_prefix=key_prefix), found, changes))
            if (count := len(updates[-1].record.versions)) > OBJECTS_MAX:
                message = f"The set would have {count} {kind.PLURAL}; the limit is {OBJECTS_MAX}. Split it."
                findings.refuse(ProblemKind.RECORD, message)
    return updates


def check_permissions(cluster: ClusterClient, updates: list[RecordUpdate], findings: Findings) -> None:
    """Find the records that the token may not write."""
    lacking = [
        lacks_record(cluster, update.kind, update.record.owner, "write")
        for update in updates
        if update.record.datacenter.denied(NeededPermission("write", "key", key) for key in update.keys)
    ]
    for message in dict.fromkeys(lacking):
        findings.refuse(ProblemKind.PERMISSION, message)


def _still_recorded(
    unseen: dict[int, RecordedVersion], named: set[int], may_be_hidden: bool
) -> dict[int, RecordedVersion]:
    """
    Return those recorded objects that the cluster's list lacks, and that stay in the record nevertheless.

    One that has a file stays if it was deleted by hand. One without a file stays only if the list may have hidden it.
    """
    deleted_by_hand = {digest: one for digest, one in unseen.items() if digest in named and not one.may_be_missing}
    without_file = {digest: one for digest, one in unseen.items() if digest not in named}
    return deleted_by_hand | without_file if may_be_hidden else deleted_by_hand


def _pending_version(change: SetChange) -> RecordedVersion:
    if change.old is None:
        return RecordedVersion(0, is_pending=True, may_be_missing=True)
    return RecordedVersion(change.old.version, is_pending=True, may_be_missing=change.is_deletion)


def _check_key_prefix(record: LastRun, key_prefix: str, unseen: set[int], findings: Findings) -> None:
    """Refuse a new prefix that may lack recorded keys, since a mistyped one would make the set forget them."""
    if unseen and not (key_prefix and record.key_prefix.startswith(key_prefix)):
        findings.refuse(
            ProblemKind.RECORD,
            f'The set has keys below its last KeyPrefix, "{record.key_prefix}". Prune them with that prefix first.'
            f" To leave them behind, delete the key {record.key}",
        )

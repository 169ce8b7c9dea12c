"""What a run learns from the records of the last one: whose each object is, and what was changed by hand."""

from __future__ import annotations

from txconsul.cli.api_client import StatusError
from txconsul.cli.commands.apply.directory import SetDirectory
from txconsul.cli.commands.apply.findings import Findings, ProblemKind, RunStopped
from txconsul.cli.commands.apply.kinds.keys import KEYS
from txconsul.cli.commands.apply.kinds.table import SET_KINDS
from txconsul.cli.commands.apply.objects import ObjectID, Objects, SetKind, SetObject
from txconsul.cli.commands.apply.options import RunOptions
from txconsul.cli.commands.apply.record import LastRun, all_records, claimed, rule_for
from txconsul.cli.commands.apply.record_format import RECORDS
from txconsul.cli.objects.datacenter_client import ClusterClient


class LastRuns:
    """
    The records that a run has read.

    @ivar own: those of the set, as far as the token may read them.
    @ivar former: those of the set that C{-adopt-from} names.
    """

    def __init__(self, cluster: ClusterClient, options: RunOptions) -> None:
        """Read the records. That must precede reading the objects, so that a run in between fails the check-and-set."""
        self._cluster, self._options = cluster, options
        self.own = _readable_records(cluster, options.owner)
        self.former = _readable_records(cluster, options.adopt_from) if options.adopt_from else {}
        self._by_kind = {kind: [one[kind] for one in (self.own, self.former) if kind in one] for kind in SET_KINDS}

    def with_claims(self, stored: Objects, files: SetDirectory, findings: Findings) -> dict[ObjectID, SetObject]:
        """
        Return the stored objects, each with its claim.

        @raise RunStopped: the token may not read a record that the run needs.
        """
        options = self._options
        access = "read" if options.is_dry else "write"
        marked = [one for one in stored.values() if one.mark.owner == options.owner]
        needed = {one.kind for one in (*files.objects.values(), *marked)} | ({KEYS} if files.key_prefix else set())
        for kind in SET_KINDS:
            if kind in needed and kind not in self.own:
                raise RunStopped(ProblemKind.PERMISSION, lacks_record(self._cluster, kind, options.owner, access))
        objects = {id: claimed(one, self._by_kind[one.kind]) for id, one in stored.items()}
        keys = [one for one in objects.values() if one.kind is KEYS and not one.claim.owner and one.id in files.objects]
        if keys:  # without marks, only the other sets' records say whose they are
            records, reason = all_records(self._cluster.local, KEYS.FOLDER)
            objects |= {one.id: claimed(one, records) for one in keys}
            if options.adopt_from and KEYS not in self.former:
                findings.refuse(ProblemKind.PERMISSION, lacks_record(self._cluster, KEYS, options.adopt_from, access))
            elif reason and any(options.may_take(one) and not objects[one.id].claim.owner for one in keys):
                findings.refuse(reason.kind, f"Other sets may own the keys to adopt. {reason}")
        return objects

    def has_existed(self, one: SetObject) -> bool:
        """Return whether the last run has left an object in the cluster."""
        return any(record.has_left(one) for record in self._by_kind[one.kind])


def lacks_record(cluster: ClusterClient, kind: SetKind, owner: str, access: str) -> str:
    """Return the message for a token that may not read or write a record."""
    return (
        f"The token may not {access} the record of the set {owner}{kind.where(cluster)}."
        f" It needs this rule: {rule_for(f'{RECORDS}{owner}/', access)}"
    )


def _readable_records(cluster: ClusterClient, owner: str) -> dict[SetKind, LastRun]:
    records = {}
    for kind in SET_KINDS:
        try:
            records[kind] = LastRun.read(kind.datacenter(cluster), owner, kind.FOLDER)
        except StatusError as error:
            if error.status != 403:
                raise
    return records

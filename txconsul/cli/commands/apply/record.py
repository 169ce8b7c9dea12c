"""Reads and writes the records of the last runs, which C{record_format} describes, and says what they mean."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import NamedTuple, Self

from txconsul.cli.api_client import StatusError
from txconsul.cli.commands.apply.findings import ProblemKind, RunStopped
from txconsul.cli.commands.apply.marks import SetMark
from txconsul.cli.commands.apply.objects import SetObject
from txconsul.cli.commands.apply.record_format import (
    RECORDS,
    RecordedVersion,
    decode_record,
    digest_of,
    encode_record,
    receipt_key,
)
from txconsul.cli.objects.datacenter_client import DatacenterClient
from txconsul.records.codec.apipath import key_path


class LastRun(NamedTuple):
    """
    One record of a set. Its requests raise L{txconsul.cli.api_client.ApiError}.

    @ivar modify_index: of its key; 0 if it does not exist.
    @ivar versions: by the digest of each object's name.
    @ivar receipt: if keys are pending, the words of the receipt, and its own index.
    """

    datacenter: DatacenterClient
    owner: str
    folder: str
    modify_index: int = 0
    key_prefix: str = ""
    versions: Mapping[int, RecordedVersion] = frozendict()
    receipt: frozenset[str] = frozenset()

    @classmethod
    def read(cls, datacenter: DatacenterClient, owner: str, folder: str) -> Self:
        """Read a record. @raise RunStopped: it cannot be decoded."""
        missing = cls(datacenter, owner, folder)
        if not (found := datacenter.read(key_path(missing.key))):
            return missing
        if (decoded := decode_record(b64decode(found[0]["Value"] or ""))) is None:
            raise RunStopped(
                ProblemKind.RECORD,
                f"The record {missing.key} is damaged, or from a later release. If you delete that key, the set"
                f" {owner} forgets what was changed or deleted by hand.",
            )
        record = cls(datacenter, owner, folder, found[0]["ModifyIndex"], *decoded)
        if record.key_prefix and any(one.is_pending for one in record.versions.values()):
            for stored in datacenter.read(key_path(receipt_key(owner))) or ():
                words = b64decode(stored["Value"] or "").decode("latin-1").split()
                return record._replace(receipt=frozenset([*words, str(stored["ModifyIndex"])]))
        return record

    @property
    def key(self) -> str:
        """The name of its key."""
        return f"{RECORDS}{self.owner}/{self.folder}"

    def write(self) -> bool:
        """Store the record, unless it has changed since it was read. Return whether it was stored."""
        value = encode_record(self.key_prefix, self.versions)
        return bool(self.datacenter.request("PUT", key_path(self.key), value, cas=str(self.modify_index)).json())

    def has_left(self, one: SetObject) -> bool:
        """Return whether the last run has certainly left an object in the cluster."""
        recorded = self.versions.get(digest_of(one.id))
        return recorded is not None and not recorded.may_be_missing

    def claim(self, stored: SetObject) -> SetMark | None:
        """Return what this record and an object's mark say together; None if the object is not this set's."""
        mark, recorded = stored.mark, self.versions.get(digest_of(stored.id))
        if mark.owner != self.owner and (mark.owner or recorded is None):
            return None
        if recorded is None:  # a valid mark may be an old one, which was written back
            return SetMark(self.owner, is_edited=mark.is_edited or bool(self.modify_index))
        if recorded.version == stored.version:
            return SetMark(self.owner)
        if stored.kind.HAS_MARKS:
            is_by_a_run = bool(mark.owner) and not mark.is_edited
        else:
            is_by_a_run = str(stored.stored["ModifyIndex"]) in self.receipt
        return SetMark(self.owner, is_edited=not (recorded.is_pending and is_by_a_run))


def claimed(stored: SetObject, records: Iterable[LastRun]) -> SetObject:
    """Return a stored object with the claim of the first record that has one, or else with that of its mark."""
    return replace(stored, claim=next(filter(None, (record.claim(stored) for record in records)), stored.mark))


def all_records(datacenter: DatacenterClient, folder: str) -> tuple[list[LastRun], RunStopped | None]:
    """Return the records of all sets for a folder, and the reason if some are lacking."""
    path, records, reason = key_path(RECORDS), [], None
    try:
        keys = datacenter.read(path, keys="") or ()
    except StatusError as error:
        if error.status != 403:
            raise
        keys = None
    if keys is None or path in datacenter.filtered:
        reason = RunStopped(ProblemKind.PERMISSION, f"The token needs this rule: {rule_for(RECORDS, 'list')}")
    for key in keys or ():
        owner, _, rest = key.removeprefix(RECORDS).partition("/")
        try:
            records += [LastRun.read(datacenter, owner, folder)] if rest == folder else []
        except RunStopped as error:
            reason = error
    return records, reason


def rule_for(prefix: str, access: str) -> str:
    """Return the ACL rule for the keys below a prefix."""
    return f'key_prefix "{prefix}" {{ policy = "{access}" }}'

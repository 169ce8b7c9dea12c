"""Reads and writes the records of the last runs. C{record_format} describes them."""

from base64 import b64decode
from collections.abc import Iterator, Mapping
from typing import NamedTuple, Self

from txconsul.cli.api_client import StatusError
from txconsul.cli.command_call import Failed
from txconsul.cli.commands.sets.cluster import DatacenterClient
from txconsul.cli.commands.sets.record_format import RECORDS, decode_record, encode_record
from txconsul.codec.apipath import key_path


class DamagedRecord(Failed):
    """A record cannot be decoded."""


class LastRun(NamedTuple):
    """
    One record of a set. Its methods raise L{txconsul.cli.api_client.ApiError}.

    @ivar modify_index: of its key; 0 if it does not exist.
    @ivar versions: by the digest of each object's name.
    """

    datacenter: DatacenterClient
    owner: str
    folder: str
    modify_index: int = 0
    key_prefix: str = ""
    versions: Mapping[int, int] = frozendict()

    @classmethod
    def read(cls, datacenter: DatacenterClient, owner: str, folder: str) -> Self:
        """Read a record. @raise DamagedRecord: it cannot be decoded."""
        missing = cls(datacenter, owner, folder)
        if not (found := datacenter.read(key_path(missing.key))):
            return missing
        if (decoded := decode_record(b64decode(found[0]["Value"] or ""))) is None:
            raise DamagedRecord(
                f"The record {missing.key} is damaged, or from a later release. If you delete that key, the set"
                f" {owner} forgets what was changed or deleted by hand."
            )
        return cls(datacenter, owner, folder, found[0]["ModifyIndex"], *decoded)

    @property
    def key(self) -> str:
        """The name of its key."""
        return f"{RECORDS}{self.owner}/{self.folder}"

    def write(self) -> bool:
        """Store the record, unless somebody has written it since it was read. Return whether it was stored."""
        value = encode_record(self.key_prefix, self.versions)
        return bool(self.datacenter.request("PUT", key_path(self.key), value, cas=str(self.modify_index)).json())


def sets_with_record(datacenter: DatacenterClient, folder: str) -> Iterator[str]:
    """Yield the names of the sets that have a record for a folder, as far as the token may list them."""
    try:
        keys = datacenter.read(key_path(RECORDS), keys="") or ()
    except StatusError as error:
        if error.status != 403:
            raise
        datacenter.filtered.add(key_path(RECORDS))
        return
    for key in keys:
        owner, _, rest = key.removeprefix(RECORDS).partition("/")
        if rest == folder:
            yield owner

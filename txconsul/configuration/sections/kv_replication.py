"""The setting C{kv_replication}: which keys are copied from other datacenters."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TypedDict

from txconsul.configuration.value_types import STRING, STRINGS, BlockKind, BlockList
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.kv.replication import KeyReplication

ROWS = BlockList(
    BlockKind(dict.fromkeys(("prefix", "source_datacenter", "destination", "token"), STRING) | {"exclude": STRINGS})
)
_DATACENTER = re.compile(r"[a-z0-9_-]+")


class ReplicationBlock(TypedDict, total=False):
    """One block of C{kv_replication}, as decoded by L{ROWS}."""

    prefix: str
    source_datacenter: str
    destination: str
    token: str
    exclude: list[str]


def replications_of(rows: Sequence[ReplicationBlock], datacenter: str) -> tuple[KeyReplication, ...]:
    """
    Validate the blocks of C{kv_replication}, and convert them to records.

    @param datacenter: this one, the destination.
    @raise InvalidRequest: a block is not valid, or two of them write the same keys.
    """
    replications: list[KeyReplication] = []
    for index, row in enumerate(rows):
        name = f"kv_replication[{index}]"
        replication = _parse_block(row, datacenter, name)
        for other_index, other in enumerate(replications):
            common = replication.written.common(other.written)
            if common is not None:
                raise InvalidRequest(
                    f"{name} and kv_replication[{other_index}] both write the keys below {quote(common.prefix)}."
                    " Each key has one source: exclude them in one of the two"
                )
        replications.append(replication)
    return tuple(replications)


def _parse_block(row: ReplicationBlock, datacenter: str, name: str) -> KeyReplication:
    prefix, source = row.get("prefix"), row.get("source_datacenter", "").lower()
    if prefix is None:
        raise InvalidRequest(f'{name}: prefix is missing. With "", all keys are copied')
    if not source:
        raise InvalidRequest(f"{name}: source_datacenter is missing")
    if not _DATACENTER.fullmatch(source):
        raise InvalidRequest(f"{name}: source_datacenter {quote(source)} is not the name of a datacenter")
    if source == datacenter:
        raise InvalidRequest(
            f"{name}: source_datacenter {quote(source)} is this datacenter. The setting belongs in the datacenter that"
            " gets the copies"
        )
    exclude = tuple(dict.fromkeys(row.get("exclude", ())))
    for excluded in exclude:
        if not excluded.startswith(prefix):
            raise InvalidRequest(f"{name}: exclude {quote(excluded)} does not start with the prefix {quote(prefix)}")
        if excluded == prefix:
            raise InvalidRequest(f"{name}: exclude {quote(excluded)} is the prefix itself, so no key would be copied")
    return KeyReplication(
        prefix=prefix,
        source_datacenter=source,
        destination=row.get("destination", prefix),
        exclude=exclude,
        token=row.get("token", ""),
    )

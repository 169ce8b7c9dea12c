"""Config entries in a set."""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from msgspec.structs import replace

from txconsul.basics.steps import finish
from txconsul.cli.api_client import ApiError, StatusError
from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.entry_order import ENTRY_KINDS, order_entries, record_of
from txconsul.cli.commands.apply.fields import content_of, in_order
from txconsul.cli.commands.apply.findings import Findings, ProblemKind, RunStopped
from txconsul.cli.commands.apply.kinds.text_files import json_file, parsed
from txconsul.cli.commands.apply.marks import META_KEY, make_mark, read_mark
from txconsul.cli.commands.apply.objects import (
    CHANGED_MEANWHILE,
    OF_THE_CLUSTER,
    SetChange,
    SetFile,
    SetKind,
    SetObject,
    SetScope,
)
from txconsul.cli.objects.datacenter_client import ClusterClient, DatacenterClient, NeededPermission
from txconsul.cli.objects.differences import as_json
from txconsul.connect.envoy_validation import validate_entry
from txconsul.errors import InvalidRequest, RequestRefused
from txconsul.records.codec.apipath import api_path
from txconsul.records.codec.config_entry import all_as_floats, entry_from
from txconsul.records.codec.json import encode
from txconsul.records.config_entry.base import ConfigEntry, check_meta, refuse
from txconsul.records.config_entry.certificates import InlineCertificateConfigEntry
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.weak_decode import from_mapping
lazy from txconsul.api.methods.mesh.envoy_customizations import first_change, of_entry
lazy from txconsul.connect.ca.certificate_parsing import BadCertificate
lazy from txconsul.connect.ca.key_pair_validation import check_key_pair

#: How often a write is tried while the servers change only the entry's status.
_TRIES = 10
#: What only the older API for intentions can store, and its name for users.
_LOST = (("LegacyID", "IDs"), ("LegacyMeta", "Meta"))


class ConfigEntryKind(SetKind):
    """The content of a config entry is its normalized fields. Its mark is in C{Meta}."""

    FOLDER = "config"
    PLURAL = "config entries"
    IS_SHARED = True

    def from_file(self, file: SetFile) -> SetObject:
        with parsed(file) as (_, fields):
            entry = entry_from({name: value for name, value in fields.items() if name != "Status"})
        return self.from_record(entry, file.path)

    def from_record(self, entry: ConfigEntry, file: str) -> SetObject:
        """Return the object for the entry of a file. @raise TxconsulError: servers would refuse it by itself."""
        if entry.KIND not in ENTRY_KINDS:
            raise Failed(OF_THE_CLUSTER)
        entry = _without_legacy_fields(entry.normalize())
        entry.validate()
        refuse(check_meta((entry.meta or {}) | {META_KEY: ""}))
        finish(validate_entry(entry))
        if isinstance(entry, InlineCertificateConfigEntry):
            _check_certificate(entry)
        if not entry.entry_name:
            raise Failed("Name is required")
        return SetObject(self, entry.KIND, entry.entry_name, _content(entry), file)

    def to_file(self, stored: SetObject, key_prefix: str) -> tuple[str, bytes]:
        if stored.type == InlineCertificateConfigEntry.KIND:
            raise Failed("it has a private key")
        if unknown := _decode(stored.stored)[1]:
            raise Failed(f"this release does not know its field {unknown[0]}")
        name = quote(stored.name, safe="")
        return json_file(f"{stored.type}/{'%2E' + name[1:] if name.startswith('.') else name}", stored.content)

    def list_stored(self, cluster: ClusterClient, scope: SetScope) -> Iterator[SetObject]:
        for kind in ENTRY_KINDS:
            yield from map(self.from_stored, _list(cluster.primary, kind) or ())

    def from_stored(self, stored: dict[str, Any]) -> SetObject:
        """Return the object for an entry that the API has returned."""
        kind = stored["Kind"]
        try:
            entry = _decode(stored)[0]
        except RequestRefused as error:  # an earlier release or Consul has accepted it
            name = stored.get("Name", kind)
            return SetObject(self, kind, name, {}, "", stored, reserved=f"the stored entry cannot be read: {error}")
        with suppress(InvalidRequest):
            entry = _without_legacy_fields(entry.normalize())
        content = _content(entry)
        mark = read_mark((entry.meta or {}).get(META_KEY, ""), kind, entry.entry_name, content)
        losses = [f"its intentions lose their {what}" for field, what in _LOST if _any_source_has(stored, field)]
        return SetObject(self, kind, entry.entry_name, content, "", stored, mark, losses=tuple(losses))

    def permissions(self, target: SetObject, access: str) -> Iterable[NeededPermission]:
        resource = KINDS[target.type].READ if access == "read" else KINDS[target.type].WRITE
        name = target.name if resource in ("service", "intention") else ""
        return [NeededPermission(access, resource, name)] if resource else []

    def permissions_for_content(self, change: SetChange) -> Iterator[NeededPermission]:
        if KINDS[change.target.type].WRITE == "service":
            entry = record_of(change.target)
            yield from (NeededPermission("read", "service", name) for name in entry.related_services)
            if first_change(of_entry(entry), [of_entry(record_of(change.old))] if change.old else []):
                yield NeededPermission("write", "mesh")

    def check(self, cluster: ClusterClient, change: SetChange) -> None:
        if KINDS[change.target.type].IS_NEWER and _list(cluster.primary, change.target.type) is None:
            raise Failed("the servers do not know this kind")

    def order(
        self, cluster: ClusterClient, changes: list[SetChange], stored: list[SetObject], findings: Findings
    ) -> list[SetChange]:
        return order_entries(changes, stored, _has_seen_all(cluster.primary), findings)

    def means_the_same(self, one: SetObject, other: SetObject) -> bool:
        first, second = (
            as_json(entry.content | {"Sources": in_order(entry.content.get("Sources", ()))}) for entry in (one, other)
        )
        return first == second

    def differences(self, old: SetObject | None, new: SetObject) -> Iterable[str]:
        return super().differences(old and _without_derived_fields(old), _without_derived_fields(new))

    def write(self, cluster: ClusterClient, owner: str, changes: list[SetChange]) -> Iterator[SetChange]:
        for change in changes:
            try:
                self._write(cluster.primary, owner, change)
            except StatusError as error:
                if _has_seen_all(cluster.primary) or not re.search("subset|protocol", str(error)):
                    raise
                raise ApiError(f"{error}. The cause may be a router that the token may not read") from None
            yield change

    def _write(self, datacenter: DatacenterClient, owner: str, change: SetChange) -> None:
        target, old = change.target, change.old
        path = api_path("/v1/config", target.type, target.name)
        meta = target.content.get("Meta", {}) | {META_KEY: make_mark(owner, target.type, target.name, target.content)}
        request = (
            ("DELETE", path, None) if change.is_deletion else ("PUT", "/v1/config", target.content | {"Meta": meta})
        )
        index = old.stored["ModifyIndex"] if old else 0
        for _ in range(_TRIES):
            if datacenter.request(*request, cas=str(index)).json() is not False:
                return
            # Writing a gateway changes the status of its routes, and so their index.
            current = old and (stored := datacenter.read(path)) and self.from_stored(stored)
            if not (old and current and current.has_content_of(old) and current.mark == old.mark):
                break
            index = current.stored["ModifyIndex"]
        raise RunStopped(ProblemKind.CONFLICT, CHANGED_MEANWHILE)


ENTRIES = ConfigEntryKind()


def _list(datacenter: DatacenterClient, kind: str) -> list[dict[str, Any]] | None:
    """Return the stored entries of a kind; None if the servers do not know it."""
    try:
        return datacenter.read(api_path("/v1/config", kind)) or []
    except StatusError as error:
        if KINDS[kind].IS_NEWER and "invalid config entry kind" in str(error):
            return None
        raise


def _has_seen_all(datacenter: DatacenterClient) -> bool:
    """Return whether the lists have had all entries."""
    return not any(path.startswith("/v1/config/") for path in datacenter.filtered)


def _decode(stored: Mapping[str, Any]) -> tuple[ConfigEntry, list[str]]:
    """Return the record of a stored entry, and the fields that only the servers' release knows."""
    return from_mapping(KINDS[stored["Kind"]], {name: value for name, value in stored.items() if name != "Status"})


def _any_source_has(stored: Mapping[str, Any], field: str) -> bool:
    return any(source and source.get(field) for source in stored.get("Sources") or ())


def _without_legacy_fields(entry: ConfigEntry) -> ConfigEntry:
    """Drop what the older API for intentions has stored and normalizing keeps. Servers refuse it in an entry."""
    if isinstance(entry, ServiceIntentionsConfigEntry) and entry.sources:
        return replace(entry, sources=tuple([one and replace(one, legacy_meta=None) for one in entry.sources]))
    return entry


def _without_derived_fields(one: SetObject) -> SetObject:
    """Drop what normalizing has added to intentions. It is in the checksums of marks, but tells a reader nothing."""
    if one.type != ServiceIntentionsConfigEntry.KIND:
        return one
    sources = [
        {name: value for name, value in source.items() if name not in ("Precedence", "Type")}
        for source in one.content.get("Sources", ())
    ]
    return dataclasses.replace(one, content=one.content | {"Sources": sources})


def _content(entry: ConfigEntry) -> dict[str, Any]:
    meta = {name: value for name, value in (entry.meta or {}).items() if name != META_KEY}
    # An agent rounds integers above 2**53 when it decodes the entry.
    fields: dict[str, Any] = json.loads(encode(finish(all_as_floats(content_of(replace(entry, meta=meta))))))
    return {"Kind": entry.KIND} | ({"Name": fields["Name"]} if "Name" in fields else {}) | fields


def _check_certificate(entry: InlineCertificateConfigEntry) -> None:
    try:
        check_key_pair(entry.certificate, entry.private_key)
    except BadCertificate as error:
        raise Failed(str(error)) from None

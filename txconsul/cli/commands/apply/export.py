"""C{txconsul export}."""

from __future__ import annotations

import errno
import json
import os
from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import replace
from pathlib import Path

from txconsul.cli.api_client import APIClient, ApiError
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.commands.apply.directory import SETTINGS_FILE, check_settings
from txconsul.cli.commands.apply.kinds.config_entries import ENTRIES
from txconsul.cli.commands.apply.kinds.keys import KEYS
from txconsul.cli.commands.apply.objects import OF_THE_CLUSTER, Objects, SetFile, SetObject, SetScope
from txconsul.cli.commands.apply.preparation import DENIED, read_stored
from txconsul.cli.commands.apply.record import all_records, claimed
from txconsul.cli.commands.apply.report import counted, one_line
from txconsul.cli.commands.progress import ProgressLines
from txconsul.cli.http_flags import CLIENT_FLAGS, DATACENTER_FLAG, TENANCY_FLAGS
from txconsul.cli.kv_requests import KeyAndValue, KeyDetails
from txconsul.cli.objects.datacenter_client import DatacenterClient, find_datacenters
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import STRING, Flag
from txconsul.net.os_errors import system_error
from txconsul.records.hidden_fields import credential_fields
from txconsul.system.paths import exists

#: The errors for a name that no file can have here, or that another file or folder has.
_NAME_ERRORS = (errno.EEXIST, errno.EILSEQ, errno.EINVAL, errno.ENAMETOOLONG, errno.ENOTDIR)
_GIT_ATTRIBUTES = b"# Git must not convert the line ends of values.\nkeys/** -text\n"


@command(
    Flag("key-prefix", STRING, "Also export the keys below this `prefix`, which ends with a slash."),
    Flag("set", STRING, "The `name` of the set. Required."),
    *CLIENT_FLAGS,
    DATACENTER_FLAG,
    *TENANCY_FLAGS,
    arguments=1,
)
def run(call: Call) -> None:
    """
    Usage: txconsul export [options] -set=NAME DIR

      Writes the cluster's config entries, policies, roles and auth methods to a new
      or empty directory, as a set for txconsul apply. It names what it leaves out,
      such as objects with secrets, and those of other sets.

          $ txconsul export -set=shop -key-prefix=shop/ deploy
          $ txconsul apply -adopt deploy
    """
    name, key_prefix = call.required_flag("set"), call.flags["key-prefix"]
    check_settings(name, key_prefix)
    if not call.rest or not call.rest[0]:
        raise Failed("Must specify the directory for the set")
    root, progress, client = Path(call.rest[0]), ProgressLines(call).print, call.client()
    try:
        if exists(root) and os.listdir(root):
            raise Failed(f"{root} is not empty")
        with failing("Error reading the cluster", ApiError):
            stored, unlisted = read_stored(find_datacenters(client), SetScope((name,), key_prefix, None), progress)
            client.fail_if_hidden_by_local_token()
            # The copy keeps a filtered list of records from counting as objects that were left out.
            records, reason = all_records(DatacenterClient(copy(client)), KEYS.FOLDER) if key_prefix else ([], None)
        if reason:
            call.print_error(one_line(f"Warning: other sets may own some of the keys. {reason}"))
        stored = {id: claimed(one, records if one.kind is KEYS else ()) for id, one in stored.items()}
        for key in _expiring_keys(call, client, key_prefix, stored.values()) if key_prefix else ():
            stored["key", key] = replace(stored["key", key], reserved="it expires, which a file cannot say")
        root.mkdir(0o700, parents=True, exist_ok=True)
        written = _export_all(call, root, stored, name, key_prefix, progress)
        _create(root, [".gitattributes"], _GIT_ATTRIBUTES)
        settings = {"Name": name, "KeyPrefix": key_prefix}
        lines = [f"{field} = {json.dumps(text, ensure_ascii=False)}\n" for field, text in settings.items() if text]
        _create(root, [SETTINGS_FILE], "".join(lines).encode())  # last, so that a part of an export is no set
    except OSError as error:
        raise Failed(f"Error writing {error.filename or root}: {system_error(error)}") from None
    if denied := ", ".join(kind.PLURAL for kind, cause in unlisted.items() if cause == DENIED):
        call.print_error(f"Left out: {denied}: {DENIED}")
    if client.has_hidden_results or client.may_need_token:
        call.print_error("Left out: the objects that the token may not read")
    call.print(f"Set {name}: {counted(written, 'object')} in {root}.")


def _export_all(
    call: Call, root: Path, stored: Objects, owner: str, key_prefix: str, progress: Callable[[str], object]
) -> int:
    """Write the files of the objects, and return their number. Name those that are left out, or need attention."""
    written: list[SetObject] = []
    left_out = set()
    # In reverse, the keys below a/ get their folder before the key a can take its name.
    for _, one in sorted(stored.items(), reverse=True):
        progress(f"Writing files: {len(written)}")
        try:
            if one.reserved != OF_THE_CLUSTER:
                _export(root, one, owner, key_prefix)
                written.append(one)
        except TxconsulError as error:
            left_out.add(one.id)
            risk = ". It is the set's, so -prune would delete it" if one.claim.owner == owner else ""
            call.print_error(one_line(f"Left out: {one}: {str(error).rstrip()}{risk}"))
    for one in written:
        warnings = [f"{loss} when its file is applied" for loss in one.losses]
        if one.kind is ENTRIES and (fields := credential_fields(one.type, one.content)):
            warnings.append(f"its file may have a credential, in {', '.join(fields)}")
        for type, name in sorted(left_out.intersection(one.kind.requires(one))):
            warnings.append(f"it needs the {type} {name}, which is left out. Another cluster must get that first")
        for warning in warnings:
            call.print_error(one_line(f"Warning: {one}: {warning}"))
    return len(written)


def _expiring_keys(call: Call, client: APIClient, prefix: str, stored: Iterable[SetObject]) -> list[str]:
    details = KeyDetails(client, prefix)
    keys = [KeyAndValue(one.name, b"", modify_index=one.stored["ModifyIndex"]) for one in stored if one.type == "key"]
    expiring = [entry.key for entry in details.with_times(keys) if entry.expires_at]
    if details.error:
        call.print_error(f"Warning: keys that expire may become permanent: {details.error}")
    return expiring


def _export(root: Path, stored: SetObject, owner: str, key_prefix: str) -> None:
    """Write the file of an object. @raise TxconsulError: it must be left out; the message says why."""
    if stored.reserved:
        raise Failed(stored.reserved)
    if stored.claim.owner not in ("", owner):
        raise Failed(f"it belongs to the set {stored.claim.owner}")
    if stored.type == "key" and "\ufffd" in stored.name and not stored.claim.owner:
        raise Failed("its name is not UTF-8, or has the character U+FFFD")
    kind = stored.kind
    name, data = kind.to_file(stored, key_prefix)
    parts = name.split("/")
    # On Windows, a part with a backslash or a drive would be a path of its own.
    if any(not part or part.startswith(".") or Path(part).name != part for part in parts):
        raise Failed("no file of a set can have its name")
    if len(data) > kind.FILE_BYTES_MAX:
        raise Failed(f"it has more than {kind.FILE_BYTES_MAX} bytes")
    if not kind.from_file(SetFile(name, name, data, key_prefix)).has_content_of(stored):
        raise Failed("its file would not give the same object")
    try:
        _create(root, [kind.FOLDER, *parts], data)
    except OSError as error:
        if error.errno not in _NAME_ERRORS:
            raise
        raise Failed(f"no file can have its name: {system_error(error)}") from None


def _create(root: Path, parts: list[str], data: bytes) -> None:
    """Create a file and its folders, which only their owner may read. Their names are UTF-8 in any locale."""
    *folders, name = [os.fsdecode(part.encode()) for part in parts]
    for folder in folders:
        root /= folder
        root.mkdir(0o700, exist_ok=True)
    with open(root / name, "xb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
        file.write(data)

"""The files of objects in HCL or JSON."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, TypeVar

from txconsul.cli.command_call import Failed
from txconsul.cli.commands.entries.file import parse_fields
from txconsul.cli.commands.sets.objects import SetFile
from txconsul.language.hcl.key_line_numbers import line_prefix
from txconsul.language.text_file_decoding import decode_text
from txconsul.records.base import Record
from txconsul.records.weak_decode import BadValue, from_mapping

R = TypeVar("R", bound=Record)


def name_and_text(file: SetFile) -> tuple[str, str]:
    """
    Return the name of a file without its extension, and its text.

    @raise TxconsulError: it has another extension, or is not text.
    """
    name, dot, extension = file.name.rpartition(".")
    if not dot or extension.lower() not in ("hcl", "json"):
        raise Failed("the name must end with .hcl or .json")
    return name, decode_text(file.data, "the text")


@contextmanager
def parsed(file: SetFile) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name of a file without its extension, and its fields. The block's errors about fields get a line."""
    name, text = name_and_text(file)
    if not text.strip():
        raise Failed("the file is empty")
    fields = parse_fields(text, file.name, file.warn)
    if not isinstance(fields, dict):
        raise Failed("the file has no JSON object")
    try:
        yield name, fields
    except BadValue as error:
        raise Failed(f"{line_prefix(text, str(error))}{error}") from None


def take_field(fields: dict[str, Any], name: str) -> Any:
    """Remove a field in either spelling, and return its value; None if there is none."""
    key = next((key for key in fields if key.lower().replace("_", "") == name.lower()), name)
    return fields.pop(key, None)


def decode_fields(record: type[R], fields: Mapping[str, Any], where: str = "") -> R:
    """
    Convert the fields of a file to a record.

    @param where: the path of the fields in the file, with a dot at its end.
    @raise BadValue: one is unknown, or has the wrong type.
    """
    decoded, unknown = from_mapping(record, fields)
    if unknown:
        raise BadValue(", ".join(f'unknown key "{where}{name}"' for name in unknown))
    return decoded


def json_file(name: str, fields: Mapping[str, Any]) -> tuple[str, bytes]:
    """Return the name and the data of a file in JSON."""
    return f"{name}.json", f"{json.dumps(fields, indent=2, ensure_ascii=False)}\n".encode()

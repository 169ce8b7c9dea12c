"""The files of objects in HCL or JSON."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.objects import SetFile
from txconsul.cli.commands.entries.file import parse_fields
from txconsul.language.hcl.key_line_numbers import line_prefix
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.text_file_decoding import BadText, decode_text
from txconsul.records.base import Record
from txconsul.records.weak_decode import BadValue, from_mapping

#: The names of fields with secrets, and the end of an error that quotes a value.
_SECRET_FIELD = re.compile("(?i)private_?key|pem_?key|client_?secret|account_?jwt")
_WRONG_VALUE = re.compile(", value: '.*", re.DOTALL)


def name_and_text(file: SetFile) -> tuple[str, str]:
    """
    Return the name of a file without its extension, and its text.

    @raise TxconsulError: it has another extension, or is not text.
    """
    name, dot, extension = file.name.rpartition(".")
    if not dot or extension.lower() not in ("hcl", "json"):
        raise Failed("the name must end with .hcl or .json")
    try:
        return name, decode_text(file.data, file.name)
    except BadText as error:  # its message quotes the text, which may be a secret
        raise Failed(f"line {error.line} has invalid bytes; save the file as UTF-8") from None


@contextmanager
def parsed(file: SetFile) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name of a file without its extension, and its fields. The block's errors about fields get a line."""
    name, text = name_and_text(file)
    if not text.strip():
        raise Failed("the file is empty")
    try:
        fields = parse_fields(text, file.name, file.warn)
        if not isinstance(fields, dict):
            raise Failed("the file has no JSON object")
        yield name, fields
    except HCLError as error:
        if error.line and _SECRET_FIELD.search(text):
            raise Failed(f"At {error.line}:{error.column}: invalid HCL. Details might show a secret") from None
        raise
    except BadValue as error:
        message = _WRONG_VALUE.sub("", str(error)) if _SECRET_FIELD.search(text) else str(error)
        raise Failed(f"{line_prefix(text, message)}{message}") from None


def take_field(fields: dict[str, Any], name: str) -> Any:
    """Remove a field in either spelling, and return its value; None if there is none."""
    key = next((key for key in fields if key.lower().replace("_", "") == name.lower()), name)
    return fields.pop(key, None)


def decode_fields[R: Record](record: type[R], fields: Mapping[str, Any], where: str = "") -> R:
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

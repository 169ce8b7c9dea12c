"""Configuration entries in files or from standard input, as HCL or JSON."""

from __future__ import annotations

from collections.abc import Callable
from typing import BinaryIO

from txconsul.cli.command_call import Failed, failing
from txconsul.cli.input_data import decode_json, load_text
from txconsul.language.hcl.key_line_numbers import line_prefix
from txconsul.language.hcl.one_object import require_one_object
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.values import parse
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.weak_decode import BadValue


def load_entry(name: str, stdin: BinaryIO, warn: Callable[[str], object] = lambda warning: None) -> ConfigEntry:
    """
    The entry of a file; C{-} stands for standard input.

    @param warn: called with warnings.
    @raise Failed: it cannot be read, or is no entry.
    """
    if not name:
        raise Failed("Failed to load data: Failed to load data: must specify a file path or '-' for stdin")
    with failing("Failed to load data", Failed):
        text = load_text(name if name == "-" else f"@{name}", stdin)
    if not text.strip():
        raise Failed(f"Failed to decode config entry input: {'it' if name == '-' else name} is empty")
    try:
        return entry_from(parse_fields(text, name, warn))
    except (BadValue, Failed, HCLError) as error:
        place = "" if name == "-" else f"{name}: "
        lines = line_prefix(text, str(error)) if isinstance(error, BadValue) else ""
        raise Failed(f"Failed to decode config entry input: {place}{lines}{error}") from None


def parse_fields(text: str, name: str, warn: Callable[[str], object] = lambda warning: None) -> object:
    """
    Parse the file of one object: as JSON if it looks like JSON, otherwise as HCL; the two differ in details.

    @param warn: called with a warning for each key that is set twice.
    @raise Failed: it is not JSON. C{HCLError}: it is not HCL, or has several objects.
    """
    repeated: list[str] = []
    is_json = text.lstrip().startswith("{") or name.lower().endswith(".json")
    fields = decode_json(text, repeated.append) if is_json else parse(text, warn=repeated.append)
    if repeated:
        require_one_object(text)
    for warning in repeated:
        warn(warning)
    return fields

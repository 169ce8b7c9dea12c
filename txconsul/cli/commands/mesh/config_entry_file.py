"""Configuration entries in files or from standard input, as HCL or JSON."""

from __future__ import annotations

from collections.abc import Callable
from typing import BinaryIO

from txconsul.cli.command_call import Failed, failing
from txconsul.cli.input_data import decode_json, load_text
from txconsul.codec.config_entry import entry_from
from txconsul.language.hcl.key_line_numbers import line_prefix
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.values import parse
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.weak_decode import BadValue


def load_entry(name: str, stdin: BinaryIO, warn: Callable[[str], object] | None = None) -> ConfigEntry:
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
        return entry_from(_parse(text, name, warn))
    except (BadValue, Failed, HCLError) as error:
        place = "" if name == "-" else f"{name}: "
        lines = line_prefix(text, str(error)) if isinstance(error, BadValue) else ""
        raise Failed(f"Failed to decode config entry input: {place}{lines}{error}") from None


def _parse(text: str, name: str, warn: Callable[[str], object] | None) -> object:
    """Parse a file as JSON if it looks like JSON, otherwise as HCL; the two differ in details."""
    is_json = text.lstrip().startswith("{") or (name.lower().endswith(".json") and text.strip())
    return decode_json(text, warn) if is_json else parse(text, warn=warn)

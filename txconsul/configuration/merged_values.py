"""Typed access to merged values, which collects their errors."""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Sequence
from typing import Any

from txconsul.errors import ConfigurationError, several
from txconsul.language.duration import SECOND, BadDuration, format_duration, parse_duration
from txconsul.language.go.quote import quote
from txconsul.language.hcl.key_line_numbers import KeyLines
from txconsul.language.host_port import PORT_MAX
from txconsul.language.text_file_decoding import BadText, decode_text


def _key_lines_of(file: str) -> KeyLines:
    """Read a file to find the lines of its keys. Nothing is found for a pipe or a deleted file."""
    try:
        if os.path.isfile(file):
            with open(file, "rb") as opened:
                return KeyLines(decode_text(opened.read(), file))
    except OSError, BadText:
        pass
    return KeyLines("")


class MergedValues:
    """
    Reads values by dotted key. Errors are collected, so that several are reported together.

    @ivar errors: C{(key, message)}.
    """

    def __init__(self, values: dict[str, object], origins: dict[str, str]) -> None:
        self._values = values
        self._origins = origins
        self._files: dict[str, KeyLines] = {}
        self.errors: list[tuple[str, str]] = []
        self.warnings: list[str] = []
        self.warning_codes: set[str] = set()

    def get(self, key: str) -> Any:
        """Return the value of a dotted key, or None if it is not set."""
        value: Any = self._values
        for step in key.split("."):
            value = value.get(step)
            if value is None:
                return None
        return value

    def is_configured(self, key: str) -> bool:
        """Whether a file or a flag sets a key; a default does not count."""
        return key in self._origins

    def string(self, key: str) -> str:
        return self.get(key) or ""

    def flag(self, key: str, default: bool = False) -> bool:
        value = self.get(key)
        return default if value is None else bool(value)

    def number(self, key: str, default: int = 0) -> int:
        value = self.get(key)
        return default if value is None else int(value)

    def strings(self, key: str) -> tuple[str, ...]:
        return tuple(self.get(key) or ())

    def mapping(self, key: str) -> dict[str, Any]:
        return dict(self.get(key) or {})

    def rate(self, key: str) -> float:
        """A rate; infinite for a negative one, which means no limit."""
        value = self.get(key) or 0.0
        return float("inf") if value < 0 else float(value)

    def port(self, key: str) -> int:
        """A port; -1 if nothing shall listen."""
        value = self.get(key)
        if value is None or value <= 0:
            return -1
        self.add_error_if(value > PORT_MAX, key, f"{key}: invalid port: {value}")
        return int(value)

    def duration(self, key: str, name: str = "", low: str = "") -> float:
        """
        Return a duration in seconds; 0 if it is not set.

        @param name: the key's name in errors, if it differs.
        @param low: the minimum.
        """
        text = self.get(key)
        seconds = 0.0 if text is None else self.seconds(text, name or key, key)
        if low and seconds < parse_duration(low) / SECOND:
            minimum = format_duration(parse_duration(low))
            self.add_error(key, f"{name or key}: duration '{text or '0s'}' cannot be less than: {minimum}")
        return seconds

    def seconds(self, text: str, name: str, key: str) -> float:
        """Parse a duration into seconds. If it is invalid, collect an error and return 0."""
        try:
            return parse_duration(text) / SECOND
        except BadDuration as error:
            self.add_error(key, f"{name}: invalid duration: {quote(text)}: {error}")
            return 0.0

    def networks(self, key: str) -> tuple[str, ...]:
        """Return a setting's networks in CIDR notation, with cleared host bits. Record invalid ones as errors."""
        networks = []
        for text in self.strings(key):
            try:
                if "/" not in text:
                    raise ValueError
                networks.append(str(ipaddress.ip_network(text.strip(), strict=False)))
            except ValueError:
                self.add_error(key, f"{key}: invalid cidr: {text}")
        return tuple(networks)

    def add_error(self, key: str, message: str) -> None:
        """Collect an error."""
        self.errors.append((key, message))

    def add_error_if(self, condition: object, key: str, message: str) -> None:
        """Collect an error if the condition holds."""
        if condition:
            self.add_error(key, message)

    def refusal(self, message: str, *keys: str) -> ConfigurationError:
        """
        An error to raise at once. It names the files or flags that set its keys.

        @param keys: dotted; the one with the error first.
        """
        return ConfigurationError(
            message + self._origin_suffix(message, keys), keys[0] if keys else "", self._origin(keys)
        )

    def refuse_if(self, condition: object, message: str, *keys: str) -> None:
        """Raise a L{refusal} if the condition holds."""
        if condition:
            raise self.refusal(message, *keys)

    def warn_if(self, condition: object, message: str, code: str = "") -> None:
        """Add a warning if the condition holds. With a C{code}, the doctor reports the warning too."""
        if condition:
            self.warnings.append(message)
            if code:
                self.warning_codes.add(code)

    def raise_errors(self) -> None:
        """@raise ConfigurationError: there are collected errors."""
        if self.errors:
            keys = [key for key, _ in self.errors]
            raise ConfigurationError(
                several([message + self._origin_suffix(message, (key,)) for key, message in self.errors]),
                keys[0],
                self._origin(keys),
            )

    def _origin(self, keys: Sequence[str]) -> str:
        return next((self._origins[key] for key in keys if key in self._origins), "")

    def _line(self, file: str, key: str) -> str:
        if key in ("services", "checks"):  # the message names the definition
            return ""
        if file not in self._files:
            self._files[file] = _key_lines_of(file)
        line = self._files[file].line(key)
        return f", line {line}" if line else ""

    def _origin_suffix(self, message: str, keys: Sequence[str]) -> str:
        """The suffix of an error message that says which file or flag set which key."""
        places: dict[str, None] = {}
        for key in dict.fromkeys(keys):
            origin = self._origins.get(key)
            if origin is None:
                continue
            place = f"by {origin}" if origin.startswith("-") else f"in {origin}{self._line(origin, key)}"
            places[place if key in message else f"{key} {place}"] = None
        return f" ({', '.join(places)})" if places else ""

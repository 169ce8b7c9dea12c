"""The secrets of secured agents, for tests that look for them where they must not be."""

import json
import re
from base64 import b64decode
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from txconsul.records.secure.invitation import parse_invitation

#: The fields of an agent's file that have secrets.
_SECRET_FIELD = re.compile("(Token|LANKeys|WANKeys|PrivateKey)$")


class Secrets(dict[str, str]):
    """Texts that must not appear, each with the name of its kind."""

    def add_invitation(self, line: str) -> None:
        """Add the secret of an invitation, and the part of its line that encodes it."""
        self[parse_invitation(line).secret] = self[line.split(".")[2]] = "invitation"

    def add_agent(self, data_dir: Path) -> None:
        """Add what an agent has stored now."""
        self._add_value(json.loads((data_dir / "secure" / "agent.json").read_bytes()), "")
        with suppress(FileNotFoundError):
            self[(data_dir / "management.token").read_text().strip()] = "managementtoken"

    def _add_value(self, value: object, kind: str) -> None:
        if isinstance(value, dict):
            for name, inner in value.items():
                self._add_value(inner, name.lower() if _SECRET_FIELD.search(name) else kind)
        elif isinstance(value, list):
            for inner in value:
                self._add_value(inner, kind)
        elif kind and isinstance(value, str) and value:
            self.update(dict.fromkeys(_spellings(value), kind))

    def found_in(self, texts: Mapping[str, str]) -> list[str]:
        """Each secret that one of these texts has, with the text's name and the line's start."""
        return [
            f"{kind} in {name}: {text.partition(secret)[0].rpartition(chr(10))[2][-200:]}"
            for name, text in texts.items()
            for secret, kind in self.items()
            if secret in text
        ]


def _spellings(secret: str) -> list[str]:
    """How a secret could be printed."""
    if secret.startswith("-----BEGIN"):
        return [secret.splitlines()[1][48:]]  # what comes before is equal in all keys of P-256
    if secret.endswith("="):
        raw = b64decode(secret)
        return [secret.rstrip("="), raw.hex(), repr(raw)[2:-1]]
    return [secret]


def process_arguments() -> dict[str, str]:
    """The arguments of all processes, as C{ps} shows them; none on systems without C{/proc}."""
    found = {}
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            found[str(path)] = path.read_bytes().decode(errors="replace")
    return found

"""
The recorded wire vectors: files of C{[{"name", "hex", "decoded", "notes"}]}.

They are in wire/vectors of the folder of recordings. Without them, the tests that need them are skipped.
"""

import json
import os
from typing import Any
from unittest import SkipTest

from tests import ROOT

#: The folder with Consul's output. A relative path begins at the checkout, since trial changes the directory.
RECORDINGS = ROOT / (os.environ.get("TXCONSUL_RECORDINGS") or ROOT.parent / "shared")
FOLDER = RECORDINGS / "wire" / "vectors"


def load(name: str) -> list[dict[str, Any]]:
    """The vectors of a file, named without its ending."""
    path = FOLDER / f"{name}.json"
    if not path.is_file():
        raise SkipTest(f"no wire vectors at {FOLDER}")
    vectors: list[dict[str, Any]] = json.loads(path.read_text("utf-8"))
    return vectors


def data(vector: dict[str, Any]) -> bytes:
    """The bytes of one vector."""
    return bytes.fromhex(vector["hex"])

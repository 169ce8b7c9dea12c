"""Secrets for libraries that read them only from a path."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryDirectory


@contextmanager
def private_file(content: bytes) -> Iterator[str]:
    """Yield the path of a file that ends with the block. On Linux it is in memory, elsewhere in a private directory."""
    if sys.platform == "linux" and hasattr(os, "memfd_create") and os.access("/proc/self/fd", os.X_OK):
        with open(os.memfd_create("txconsul"), "wb") as file:
            file.write(content)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        with TemporaryDirectory() as directory:
            path = os.path.join(directory, "secret")
            with open(path, "wb") as file:
                file.write(content)
            yield path

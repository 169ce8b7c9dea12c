"""Frees memory, and returns free memory to the system."""

from __future__ import annotations

import ctypes
import gc
from collections.abc import Iterator
from contextlib import contextmanager

#: Only glibc has it. Other allocators return free pages by themselves.
_malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)


def release_free_memory() -> None:
    """Return the free pages in the middle of the C heap, which takes about a millisecond for 50 MB."""
    if _malloc_trim is not None:
        _malloc_trim(ctypes.c_size_t(0))


@contextmanager
def collecting_new_garbage() -> Iterator[None]:
    """
    Free the reference cycles that a block leaves, for the start of an agent. Older objects are frozen, so that the
    collection does not visit them.
    """
    gc.freeze()
    yield
    gc.collect()

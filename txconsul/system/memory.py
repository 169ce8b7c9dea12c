"""Frees memory, returns free memory to the system, and chooses which process ends when there is none."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

try:
    import ctypes

    _c_library = ctypes.CDLL(None)
    #: Only glibc has it. Other allocators return free pages by themselves.
    _malloc_trim = getattr(_c_library, "malloc_trim", None)
except ImportError:  # Python was built without libffi
    _malloc_trim = None

#: Parameters of glibc's C{mallopt}.
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3
#: A block of this size gets pages of its own.
_LARGE_BLOCK_BYTES = 1 << 20
#: Free bytes that stay at the end of the heap. With the default of 128 KiB, each busy turn would request them again.
_KEPT_BYTES = 8 << 20


def map_large_blocks() -> None:
    """
    Keep large blocks out of the C heap, so that they grow without a copy.

    By default, glibc moves blocks of up to 32 MB into the heap once it has freed one. Adding a piece to a long reply
    can then copy all of it in one turn.
    """
    if _malloc_trim is not None:
        _c_library.mallopt(_M_MMAP_THRESHOLD, _LARGE_BLOCK_BYTES)
        _c_library.mallopt(_M_TRIM_THRESHOLD, _KEPT_BYTES)


def release_free_memory() -> None:
    """Return the free pages in the middle of the C heap. The time grows with the number of free blocks."""
    if _malloc_trim is not None:
        _malloc_trim(ctypes.c_size_t(0))


def be_killed_first() -> None:
    """Ask Linux to kill this process before all others when memory ends (proc(5)). Other systems have no such rank."""
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")


@contextmanager
def collecting_new_garbage() -> Iterator[None]:
    """
    Free the reference cycles that a block leaves, for the start of an agent. Older objects are frozen, so that the
    collection does not visit them.
    """
    gc.freeze()
    yield
    gc.collect()

"""Returns free memory to the system."""

from __future__ import annotations

import ctypes

#: Only glibc has it. Other allocators return free pages by themselves.
_malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)


def release_free_memory() -> None:
    """Return the free pages in the middle of the C heap, which takes about a millisecond for 50 MB."""
    if _malloc_trim is not None:
        _malloc_trim(ctypes.c_size_t(0))

"""The settings of the C library's allocator."""

import platform
import subprocess
import sys

from twisted.trial.unittest import SynchronousTestCase

from tests import slow

#: It frees a large block, and prints whether the next one is in the heap.
PROGRAM = """
import ctypes, sys
from txconsul.system.memory import map_large_blocks
if sys.argv[1:]:
    map_large_blocks()
bytearray(16 << 20)
block = bytearray(4 << 20)
address = ctypes.addressof(ctypes.c_char.from_buffer(block))
heaps = [line.split()[0].split("-") for line in open("/proc/self/maps") if "[heap]" in line]
print(any(int(start, 16) <= address < int(end, 16) for start, end in heaps))
"""


class LargeBlockTests(SynchronousTestCase):
    skip = None if platform.libc_ver()[0] == "glibc" else "only glibc has these settings"

    @slow
    def test_outsideOfHeap(self):
        """
        After C{map_large_blocks}, a block of 4 MiB is allocated outside the heap even if a larger one was freed before.
        Without that call, it is in the heap.
        """
        for arguments, is_in_heap in (([], "True"), (["map"], "False")):
            output = subprocess.check_output([sys.executable, "-c", PROGRAM, *arguments], text=True)
            self.assertEqual(output.strip(), is_in_heap)

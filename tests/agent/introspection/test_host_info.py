"""Facts about the agent's machine."""

from __future__ import annotations

import contextlib

from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.introspection.host_info import DiskUsage, host_gauges, machine
from txconsul.metrics.names import METRICS
from txconsul.storage.disk_thread import Inline
from txconsul.system.host import CPUTimes, disk, file_system, memory, processors

MEMINFO = (
    "MemTotal: 1000 kB\nMemFree: 400 kB\nBuffers: 50 kB\nCached: 150 kB\nHugePages_Total: 3\nHugepagesize: 2048 kB\n"
)
CPUINFO = """processor\t: 0
vendor_id\t: GenuineIntel
cpu family\t: 6
model name\t: Some CPU
stepping\t: 7
cpu MHz\t\t: 2500.5
cache size\t: 36608 KB
flags\t\t: fpu vme

processor\t: 1
Features\t: fp asimd
"""


class MachineTests(SynchronousTestCase):
    """C{/v1/agent/host}."""

    def test_here(self) -> None:
        """All facts of this machine can be read without errors."""
        it = machine()
        self.assertIsNone(it["Errors"])
        self.assertGreater(it["Memory"]["total"], 0)
        self.assertGreater(it["Disk"]["total"], 0)
        self.assertGreater(it["Host"]["bootTime"], 0)
        self.assertEqual(it["Disk"]["path"], "/")
        self.assertTrue(it["CPU"])

    def test_memory(self) -> None:
        """
        L{memory} converts the text of C{/proc/meminfo} to bytes, with 0 for values that the text lacks. An empty text
        raises L{KeyError}.
        """
        it = memory(MEMINFO)
        self.assertEqual((it["total"], it["used"], it["usedPercent"]), (1024000, 400 * 1024, 40.0))
        self.assertEqual((it["hugePagesTotal"], it["hugePageSize"], it["active"]), (3, 2048 * 1024, 0))
        self.assertRaises(KeyError, memory, "")

    def test_processors(self) -> None:
        """
        L{processors} returns the model, speed, cache size and flags of each processor in the text of C{/proc/cpuinfo}.
        A missing model name is empty.
        """
        first, second = processors(CPUINFO)
        self.assertEqual((first["modelName"], first["mhz"], first["cacheSize"]), ("Some CPU", 2500.5, 36608))
        self.assertEqual((second["cpu"], second["flags"], second["modelName"]), (1, ["fp", "asimd"], ""))

    @given(st.text(max_size=200))
    def test_strangeFiles(self, text: str) -> None:
        """
        The parsers of the kernel's files raise nothing but L{ValueError}, L{KeyError} or L{IndexError} for any text.
        """
        for read in (memory, processors, CPUTimes().look):
            with contextlib.suppress(ValueError, KeyError, IndexError):
                read(text)

    def test_times(self) -> None:
        """L{CPUTimes.look} returns how each processor has spent its time since the previous call."""
        times = CPUTimes()
        times.look("cpu  1 2 3\ncpu0 100 0 100 800 0 0 0 0\n")
        found = times.look("cpu0 130 20 120 820 10 0 0 0\n")
        self.assertEqual(found, {"cpu0": {"total": 70.0, "user": 50.0, "idle": 20.0, "iowait": 10.0, "system": 20.0}})

    def test_disk(self) -> None:
        """For a missing path, L{disk} raises L{OSError}, and L{machine} returns no disk facts and one error."""
        self.assertRaises(OSError, disk, "/no/such/path")
        it = machine("/no/such/path")
        self.assertIsNone(it["Disk"])
        self.assertEqual(len(it["Errors"]), 1)

    def test_fileSystem(self) -> None:
        """
        L{file_system} returns the type of the longest mount point that contains a path, and of the last one if several
        are at the same place. Without mounts, the type is empty.
        """
        mounts = "a / ext4 rw 0 0\nb /var tmpfs rw 0 0\nc /var xfs rw 0 0\nd /variable btrfs rw 0 0\n"
        kinds = [file_system(path, mounts) for path in ("/", "/home/x", "/var/lib", "/variable")]
        self.assertEqual(kinds, ["ext2/ext3", "ext2/ext3", "xfs", "btrfs"])
        self.assertEqual(file_system("/", ""), "")

    def test_gauges(self) -> None:
        """
        The host gauges are exactly the C{host.} metrics in C{METRICS}. Without a data directory, there are no disk
        gauges.
        """
        found = {one.name for one in host_gauges(CPUTimes(), DiskUsage("/", Inline(), Clock()))}
        self.assertEqual(found, {name for name in METRICS if name.startswith("host.")})
        self.assertFalse(
            [
                one
                for one in host_gauges(CPUTimes(), DiskUsage("", Inline(), Clock()))
                if one.name.startswith("host.disk")
            ]
        )

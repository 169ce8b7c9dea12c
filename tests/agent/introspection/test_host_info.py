"""Facts about the agent's machine."""

from pathlib import Path
from types import SimpleNamespace

import psutil
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.introspection.host_info import DiskUsage, host_gauges, machine
from txconsul.metrics.names import METRICS
from txconsul.storage.disk_thread import Inline
from txconsul.system.host import CPUTimes, disk, file_system, memory, processors

MEMINFO = "MemTotal: 1000 kB\nHugePages_Total: 3\nHugepagesize: 2048 kB\n"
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

    def file(self, text: str) -> str:
        path = self.mktemp()
        Path(path).write_text(text)
        return path

    def test_usedMemory(self) -> None:
        """Buffers and the cache do not count as used. On a system without them, psutil's figure counts."""
        for more, used in ({"buffers": 50, "cached": 150}, 400), ({}, 300):
            sizes = {"total": 1000, "free": 400, "used": 300, **more}
            self.patch(psutil, "virtual_memory", lambda sizes=sizes: SimpleNamespace(_asdict=sizes.copy))
            self.assertEqual((memory()["used"], memory()["usedPercent"]), (used, used / 10))

    def test_memoryDetails(self) -> None:
        """The details of C{/proc/meminfo} are converted to bytes, with 0 for those that it lacks."""
        it = memory(self.file(MEMINFO))
        self.assertEqual((it["hugePagesTotal"], it["hugePageSize"], it["dirty"]), (3, 2048 * 1024, 0))

    def test_withoutDetails(self) -> None:
        """A system without /proc reports the same kinds of memory, and each of its processors."""
        self.assertEqual(memory(self.mktemp()).keys(), memory().keys())
        self.assertEqual(len(processors(self.mktemp())), psutil.cpu_count())

    def test_processors(self) -> None:
        """
        L{processors} returns the model, speed, cache size and flags of each processor in the text of C{/proc/cpuinfo}.
        A missing model name is empty.
        """
        first, second = processors(self.file(CPUINFO))
        self.assertEqual((first["modelName"], first["mhz"], first["cacheSize"]), ("Some CPU", 2500.5, 36608))
        self.assertEqual((second["cpu"], second["flags"], second["modelName"]), (1, ["fp", "asimd"], ""))

    def test_times(self) -> None:
        """L{CPUTimes.look} returns how each processor has spent its time since the previous call."""
        times = CPUTimes()
        for user, nice, system, idle, iowait in (100, 0, 100, 800, 0), (130, 20, 120, 820, 10):
            cpu = SimpleNamespace(user=user, nice=nice, system=system, idle=idle, iowait=iowait)
            self.patch(psutil, "cpu_times", lambda percpu, cpu=cpu: [cpu])
            found = times.look()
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
        mounts = [("a", "/", "ext4", ""), ("b", "/var", "tmpfs", ""), ("c", "/var", "xfs", "")]
        mounts.append(("d", "/variable", "btrfs", ""))
        self.patch(psutil, "disk_partitions", lambda all: mounts)
        kinds = [file_system(path) for path in ("/", "/home/x", "/var/lib", "/variable")]
        self.assertEqual(kinds, ["ext2/ext3", "ext2/ext3", "xfs", "btrfs"])
        mounts.clear()
        self.assertEqual(file_system("/"), "")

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

"""
Facts about the agent's machine: memory and disk in bytes, processors, the system; for C{/v1/agent/host}, and as gauges.

Source: Consul's documentation of C{/v1/agent/host} and of C{telemetry.enable_host_metrics}; proc(5) and os-release(5).
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypedDict

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IReactorTime

from txconsul.metrics.metrics import Gauge
from txconsul.storage.disk_thread import Worker

#: Maximum seconds for which L{DiskUsage.measure} waits for the disk.
MEASURE_SECONDS = 0.5

_KIB = 1024
#: The names in the result, and the fields of /proc/meminfo.
_MEMORY = {
    "total": "MemTotal",
    "available": "MemAvailable",
    "free": "MemFree",
    "active": "Active",
    "inactive": "Inactive",
    "buffers": "Buffers",
    "cached": "Cached",
    "writeBack": "Writeback",
    "dirty": "Dirty",
    "writeBackTmp": "WritebackTmp",
    "shared": "Shmem",
    "slab": "Slab",
    "sreclaimable": "SReclaimable",
    "sunreclaim": "SUnreclaim",
    "pageTables": "PageTables",
    "swapCached": "SwapCached",
    "commitLimit": "CommitLimit",
    "committedAS": "Committed_AS",
    "highTotal": "HighTotal",
    "highFree": "HighFree",
    "lowTotal": "LowTotal",
    "lowFree": "LowFree",
    "swapTotal": "SwapTotal",
    "swapFree": "SwapFree",
    "mapped": "Mapped",
    "vmallocTotal": "VmallocTotal",
    "vmallocUsed": "VmallocUsed",
    "vmallocChunk": "VmallocChunk",
    "hugePageSize": "Hugepagesize",
}


def machine(data_path: str = "/") -> dict[str, object]:
    """Return the response of C{/v1/agent/host}. Its C{Errors} lists what could not be read."""
    errors: list[str] = []
    return {
        "Memory": _read_or_add_error(errors, memory),
        "CPU": _read_or_add_error(errors, processors),
        "Host": _read_or_add_error(errors, system),
        "Disk": _read_or_add_error(errors, lambda: disk(data_path)),
        "CollectionTime": time.time_ns(),
        "Errors": errors or None,
    }


def _read_or_add_error(errors: list[str], read: Callable[[], object]) -> object:
    try:
        return read()
    except (OSError, ValueError, KeyError, IndexError) as error:
        errors.append(str(error))
        return None


def memory(text: str | None = None) -> dict[str, float]:
    """
    Return the bytes of each kind of memory; 0 for those that this kernel does not report.

    @param text: the content of /proc/meminfo, which is read by default.
    """
    lines = {}
    for line in (Path("/proc/meminfo").read_text() if text is None else text).splitlines():
        name, _, rest = line.partition(":")
        number, *unit = rest.split()
        lines[name] = int(number) * (_KIB if unit else 1)
    lines["MemTotal"]  # otherwise the file has another format
    sizes: dict[str, float] = {name: lines.get(field, 0) for name, field in _MEMORY.items()}
    sizes["used"] = sizes["total"] - sizes["free"] - sizes["buffers"] - sizes["cached"]
    sizes["usedPercent"] = 100 * sizes["used"] / sizes["total"]
    sizes |= {"wired": 0, "laundry": 0}
    sizes |= {f"hugePages{which}": lines.get(f"HugePages_{which}", 0) for which in ("Total", "Free", "Rsvd", "Surp")}
    return sizes


def processors(text: str | None = None) -> list[dict[str, object]]:
    """Describe each CPU. @param text: the content of /proc/cpuinfo, which is read by default."""
    cpus: list[dict[str, object]] = []
    for block in (Path("/proc/cpuinfo").read_text() if text is None else text).split("\n\n"):
        fields = {
            name.strip(): value.strip() for name, _, value in (line.partition(":") for line in block.splitlines())
        }
        if "processor" not in fields:
            continue
        cpus.append(
            {
                "cpu": int(fields["processor"]),
                "vendorId": fields.get("vendor_id", ""),
                "family": fields.get("cpu family", ""),
                "model": fields.get("model", ""),
                "stepping": int(fields.get("stepping", "0")) if fields.get("stepping", "0").isdigit() else 0,
                "physicalId": fields.get("physical id", ""),
                "coreId": fields.get("core id", ""),
                "cores": 1,
                "modelName": fields.get("model name", ""),
                "mhz": float(fields.get("cpu MHz", "0")),
                "cacheSize": int(fields.get("cache size", "0").split()[0]),
                "flags": (fields.get("flags") or fields.get("Features") or "").split(),
                "microcode": fields.get("microcode", ""),
            }
        )
    return cpus


def system() -> dict[str, object]:
    """Return facts about the operating system, and its start time."""
    uptime = float(Path("/proc/uptime").read_text().split()[0])
    names = os.uname()
    release = _os_release()
    return {
        "hostname": names.nodename,
        "uptime": int(uptime),
        "bootTime": int(time.time() - uptime),
        "procs": sum(name.isdigit() for name in os.listdir("/proc")),
        "os": names.sysname.lower(),
        "platform": release.get("ID", ""),
        "platformFamily": release.get("ID_LIKE", release.get("ID", "")),
        "platformVersion": _point_release() or release.get("VERSION_ID", ""),
        "kernelVersion": names.release,
        "kernelArch": names.machine,
        "virtualizationSystem": "",
        "virtualizationRole": "",
        "hostId": _host_id(),
    }


def _read_stripped(path: str) -> str:
    """The content of a file, without spaces around it; empty if it cannot be read."""
    try:
        return Path(path).read_text().strip()
    except OSError:
        return ""


def _os_release() -> dict[str, str]:
    pairs = (line.partition("=") for line in _read_stripped("/etc/os-release").splitlines())
    return {name: value.strip("\"'") for name, _, value in pairs}


def _point_release() -> str:
    """Return Debian's point release, which is missing in os-release; empty on other systems."""
    text = _read_stripped("/etc/debian_version")
    return text if text[:1].isdigit() else ""


def _host_id() -> str:
    """Return the machine's id in the format of a UUID; empty if there is none."""
    text = _read_stripped("/etc/machine-id")
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}" if len(text) == 32 else ""


def file_system(path: str, mounts: str) -> str:
    """
    Return the type of the file system that contains C{path}, with the names of statfs(2): ext2 to ext4 are the same.
    Empty if not known.

    @param mounts: the content of /proc/self/mounts.
    """
    mount_point, kind = "", ""
    for line in mounts.splitlines():
        _, place, mount_type, *_ = line.split(" ")
        # Of the longest matching mount points, the last one hides the others.
        if len(place) >= len(mount_point) and Path(path).is_relative_to(place):
            mount_point, kind = place, mount_type
    return "ext2/ext3" if kind in ("ext2", "ext3", "ext4") else kind


class DiskFacts(TypedDict):
    """The size and use of a file system in bytes and inodes, as in C{/v1/agent/host}."""

    path: str
    fstype: str
    total: int
    free: int
    used: int
    usedPercent: float
    inodesTotal: int
    inodesUsed: int
    inodesFree: int
    inodesUsedPercent: float


def disk(path: str) -> DiskFacts:
    """Return facts about the file system that contains C{path}."""
    usage = os.statvfs(path)
    total, free, available = (blocks * usage.f_frsize for blocks in (usage.f_blocks, usage.f_bfree, usage.f_bavail))
    used, inodes_used = total - free, usage.f_files - usage.f_ffree
    return {
        "path": path,
        "fstype": file_system(path, _read_stripped("/proc/self/mounts")),
        "total": total,
        "free": available,
        "used": used,
        "usedPercent": _percent(used, used + available),
        "inodesTotal": usage.f_files,
        "inodesUsed": inodes_used,
        "inodesFree": usage.f_ffree,
        "inodesUsedPercent": _percent(inodes_used, usage.f_files),
    }


class DiskUsage:
    """
    Calls L{disk} in a worker thread, one call at a time.

    @ivar latest: the last result; None before the first one, after an error, and without a path.
    """

    def __init__(self, path: str, worker: Worker, clock: IReactorTime) -> None:
        """@param path: a directory on the disk; empty for none."""
        self._path = path
        self._worker = worker
        self._clock = clock
        self._busy = False
        self.latest: DiskFacts | None = None

    def refresh(self) -> Deferred[None]:
        """
        Update L{latest}, unless an update is running.

        @return: a Deferred that fires when this call is done.
        """
        if self._busy or not self._path:
            return succeed(None)
        self._busy = True
        return self._worker.run(disk, self._path).addErrback(lambda failure: None).addCallback(self._store_result)

    def _store_result(self, usage: DiskFacts | None) -> None:
        self._busy, self.latest = False, usage

    def measure(self) -> Deferred[DiskFacts | None]:
        """Return a new result, or the last one if the disk is slow or another update is running."""
        done: Deferred[None] = Deferred()
        self.refresh().addCallback(done.callback)
        return done.addTimeout(MEASURE_SECONDS, self._clock, lambda *_: None).addCallback(lambda _: self.latest)


def _percent(part: float, whole: float) -> float:
    return 100 * part / whole if whole else 0.0


class CPUTimes:
    """The use of the processors between two calls, in percent of the time."""

    def __init__(self) -> None:
        self._before: dict[str, list[int]] = {}

    def look(self, text: str | None = None) -> dict[str, dict[str, float]]:
        """
        Return the use by processor. The first call covers the time since the start of the machine.

        @param text: the content of /proc/stat, which is read by default.
        """
        shares = {}
        for line in (Path("/proc/stat").read_text() if text is None else text).splitlines():
            name, *numbers = line.split()
            if not name.startswith("cpu") or name == "cpu":
                continue
            times = [int(number) for number in numbers[:8]]
            before = self._before.get(name, [0] * len(times))
            self._before[name] = times
            user, nice, kernel, idle, waiting = (now - then for now, then in zip(times[:5], before[:5], strict=True))
            whole = sum(times) - sum(before)
            shares[name] = {
                "total": _percent(whole - idle - waiting, whole),
                "user": _percent(user + nice, whole),
                "idle": _percent(idle, whole),
                "iowait": _percent(waiting, whole),
                "system": _percent(kernel, whole),
            }
        return shares


def host_gauges(times: CPUTimes, disk_usage: DiskUsage) -> Iterator[Gauge]:
    """The gauges of C{telemetry.enable_host_metrics}. Those of the disk were measured after the previous call."""
    disk_usage.refresh()
    try:
        kinds = memory()
        for name in ("total", "available", "used", "free"):
            yield Gauge(f"host.memory.{name}", kinds[name])
        yield Gauge("host.memory.used_percent", kinds["usedPercent"])
        for cpu, shares in times.look().items():
            for name, share in shares.items():
                yield Gauge(f"host.cpu.{name}", share, (("cpu", cpu),))
        if (usage := disk_usage.latest) is not None:
            labels = (("path", usage["path"]),)
            for name, size in (("size", usage["total"]), ("used", usage["used"]), ("available", usage["free"])):
                yield Gauge(f"host.disk.{name}", size, labels)
            yield Gauge("host.disk.used_percent", usage["usedPercent"], labels)
            yield Gauge("host.disk.inodes_percent", usage["inodesUsedPercent"], labels)
        yield Gauge("host.uptime", int(float(Path("/proc/uptime").read_text().split()[0])))
    except (OSError, ValueError, KeyError, IndexError):  # the files are missing, or have another format on this system
        return

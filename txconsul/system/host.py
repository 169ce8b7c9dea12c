"""
Facts about the machine, with the names of C{/v1/agent/host}: from /proc on Linux, and from psutil elsewhere.

Source: proc(5) and os-release(5).
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict
from uuid import UUID

from txconsul.system import IS_LINUX

if TYPE_CHECKING or not IS_LINUX:
    from txconsul.system import portable_facts

#: The machine's UUID, which only root may read; the installation's ID; one that lasts until the next boot.
ID_FILES = ("/sys/class/dmi/id/product_uuid", "/etc/machine-id", "/proc/sys/kernel/random/boot_id")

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


def memory(text: str | None = None) -> dict[str, float]:
    """
    Return the bytes of each kind of memory; 0 for those that this kernel does not report.

    @param text: the content of /proc/meminfo, which is read by default.
    """
    if text is None and not IS_LINUX:
        return _memory_by_psutil()
    meminfo = {}
    for line in (Path("/proc/meminfo").read_text() if text is None else text).splitlines():
        name, _, rest = line.partition(":")
        number, *unit = rest.split()
        meminfo[name] = int(number) * (_KIB if unit else 1)
    meminfo["MemTotal"]  # otherwise the file has another format
    sizes: dict[str, float] = {name: meminfo.get(field, 0) for name, field in _MEMORY.items()}
    sizes["used"] = sizes["total"] - sizes["free"] - sizes["buffers"] - sizes["cached"]
    sizes["usedPercent"] = 100 * sizes["used"] / sizes["total"]
    sizes |= {"wired": 0, "laundry": 0}
    sizes |= {f"hugePages{which}": meminfo.get(f"HugePages_{which}", 0) for which in ("Total", "Free", "Rsvd", "Surp")}
    return sizes


def _memory_by_psutil() -> dict[str, float]:
    reported = portable_facts.memory()
    sizes = {name: reported.get(name, 0) for name in memory("MemTotal: 1")}
    return {**sizes, "usedPercent": _percent(sizes["used"], sizes["total"])}


def _cpuinfo(text: str | None) -> Iterator[dict[str, str]]:
    if text is None and not IS_LINUX:
        yield from portable_facts.processors()
        return
    for block in (Path("/proc/cpuinfo").read_text() if text is None else text).split("\n\n"):
        yield {name.strip(): value.strip() for name, _, value in (line.partition(":") for line in block.splitlines())}


def processors(text: str | None = None) -> list[dict[str, object]]:
    """Describe each CPU. @param text: the content of /proc/cpuinfo, which is read by default."""
    cpus: list[dict[str, object]] = []
    for fields in _cpuinfo(text):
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


def uptime() -> float:
    """The seconds since the machine has started."""
    return float(Path("/proc/uptime").read_text().split()[0]) if IS_LINUX else portable_facts.uptime()


def system() -> dict[str, object]:
    """Return facts about the operating system, and its start time."""
    seconds = uptime()
    names = os.uname()
    release = _os_release() if IS_LINUX else portable_facts.release()
    return {
        "hostname": names.nodename,
        "uptime": int(seconds),
        "bootTime": int(time.time() - seconds),
        "procs": sum(name.isdigit() for name in os.listdir("/proc")) if IS_LINUX else portable_facts.process_count(),
        "os": names.sysname.lower(),
        "platform": release.get("ID", ""),
        "platformFamily": release.get("ID_LIKE", release.get("ID", "")),
        "platformVersion": _point_release() or release.get("VERSION_ID", ""),
        "kernelVersion": names.release,
        "kernelArch": names.machine,
        "virtualizationSystem": "",
        "virtualizationRole": "",
        "hostId": _host_id() if IS_LINUX else portable_facts.hardware_id(),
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


def machine_id(files: Sequence[str] = ID_FILES) -> str | None:
    """The UUID of this machine: from the first of the files that has one, or from the hardware. None without any."""
    for path in files:
        try:
            return str(UUID(Path(path).read_text(encoding="ascii").split("\n")[0].strip()))
        except (OSError, ValueError):
            continue
    return None if IS_LINUX else portable_facts.hardware_id() or None


def _mounts(text: str | None) -> list[tuple[str, str]]:
    if text is None and not IS_LINUX:
        return portable_facts.mounts()
    lines = (_read_stripped("/proc/self/mounts") if text is None else text).splitlines()
    return [(place, kind) for _, place, kind, *_ in (line.split(" ") for line in lines)]


def file_system(path: str, mounts: str | None = None) -> str:
    """
    Return the type of the file system that contains C{path}, with the names of statfs(2): ext2 to ext4 are the same.
    Empty if not known.

    @param mounts: the content of /proc/self/mounts, which is read by default.
    """
    mount_point, kind = "", ""
    ancestors = {str(directory) for directory in (Path(path), *Path(path).parents)}
    for candidate, mount_type in _mounts(mounts):
        # Of the longest matching mount points, the last one hides the others.
        if len(candidate) >= len(mount_point) and candidate in ancestors:
            mount_point, kind = candidate, mount_type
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
        "fstype": file_system(path),
        "total": total,
        "free": available,
        "used": used,
        "usedPercent": _percent(used, used + available),
        "inodesTotal": usage.f_files,
        "inodesUsed": inodes_used,
        "inodesFree": usage.f_ffree,
        "inodesUsedPercent": _percent(inodes_used, usage.f_files),
    }


def _percent(part: float, whole: float) -> float:
    return 100 * part / whole if whole else 0.0


def _cpu_times(text: str | None) -> Mapping[str, Sequence[float]]:
    if text is None and not IS_LINUX:
        return portable_facts.cpu_times()
    lines = (line.split() for line in (Path("/proc/stat").read_text() if text is None else text).splitlines())
    return {
        name: [int(number) for number in numbers[:8]]
        for name, *numbers in lines
        if name.startswith("cpu") and name != "cpu"
    }


class CPUTimes:
    """The use of the processors between two calls, in percent of the time."""

    def __init__(self) -> None:
        self._before: dict[str, Sequence[float]] = {}

    def look(self, text: str | None = None) -> dict[str, dict[str, float]]:
        """
        Return the use by processor. The first call covers the time since the start of the machine.

        @param text: the content of /proc/stat, which is read by default.
        """
        percentages = {}
        for name, times in _cpu_times(text).items():
            before = self._before.get(name, [0] * len(times))
            self._before[name] = times
            user, nice, kernel, idle, io_wait = (now - then for now, then in zip(times[:5], before[:5], strict=True))
            elapsed = sum(times) - sum(before)
            percentages[name] = {
                "total": _percent(elapsed - idle - io_wait, elapsed),
                "user": _percent(user + nice, elapsed),
                "idle": _percent(idle, elapsed),
                "iowait": _percent(io_wait, elapsed),
                "system": _percent(kernel, elapsed),
            }
        return percentages

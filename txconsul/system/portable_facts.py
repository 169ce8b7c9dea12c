"""What Linux has in /proc, from psutil. Only other systems load this module, and only they need psutil."""

from __future__ import annotations

import ipaddress
import os
import platform
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from uuid import UUID

import psutil

#: psutil's names of the flags of interfaces, and Go's.
_FLAGS = {"pointopoint": "point-to-point"}
_ROUTE_SECONDS = 5


@contextmanager
def _os_errors() -> Iterator[None]:
    try:
        yield
    except psutil.Error as error:
        raise OSError(str(error)) from error


# ---- processes ----


def own_memory() -> tuple[int, int]:
    """The resident and the virtual memory of this process, in bytes."""
    with _os_errors():
        sizes = psutil.Process().memory_info()
    return sizes.rss, sizes.vms


def initial_environment() -> dict[bytes, bytes]:
    """The variables with which this process was started."""
    try:
        return {os.fsencode(name): os.fsencode(value) for name, value in psutil.Process().environ().items()}
    except (psutil.Error, OSError):
        return {}


def has_running_member(group: int, besides: int) -> bool:
    """Return whether a process of a group runs, other than the process C{besides}."""
    if sys.platform != "win32":
        for pid in psutil.pids():
            with suppress(psutil.Error, OSError):
                is_member = pid not in (0, besides) and os.getpgid(pid) == group
                if is_member and psutil.Process(pid).status() != psutil.STATUS_ZOMBIE:
                    return True
    return False


def process_count() -> int:
    """The number of processes of the machine."""
    return len(psutil.pids())


# ---- the machine ----


def memory() -> dict[str, int]:
    """The bytes of the kinds of memory that the system reports."""
    return dict(psutil.virtual_memory()._asdict())


def processors() -> list[dict[str, str]]:
    """The processors, with those fields of /proc/cpuinfo that are known."""
    return [{"processor": str(number), "model name": platform.machine()} for number in range(os.cpu_count() or 1)]


def cpu_times() -> dict[str, list[float]]:
    """For each processor, the seconds in user mode, with low priority, in the kernel, idle, and waiting for disks."""
    kinds = ("user", "nice", "system", "idle", "iowait")
    return {
        f"cpu{number}": [getattr(times, kind, 0.0) for kind in kinds]
        for number, times in enumerate(psutil.cpu_times(percpu=True))
    }


def uptime() -> float:
    """The seconds since the machine has started."""
    return time.time() - psutil.boot_time()


def release() -> dict[str, str]:
    """The name and version of the system, with the fields of os-release(5)."""
    return {"ID": platform.system().lower(), "VERSION_ID": platform.mac_ver()[0] or platform.release()}


def mounts() -> list[tuple[str, str]]:
    """The mount points, and the types of their file systems."""
    return [(partition.mountpoint, partition.fstype) for partition in psutil.disk_partitions(all=True)]


def hardware_id() -> str:
    """The UUID of a Mac (gethostuuid(2)); empty on other machines."""
    if sys.platform == "darwin":
        import ctypes

        identifier, one_second = ctypes.create_string_buffer(16), (ctypes.c_long * 2)(1, 0)
        if ctypes.CDLL(None).gethostuuid(identifier, one_second) == 0:
            return str(UUID(bytes=identifier.raw))
    return ""


# ---- the network ----


def interface_addresses() -> Iterator[tuple[str, ipaddress.IPv4Interface | ipaddress.IPv6Interface, set[str]]]:
    """Each address of each interface: the interface's name, the address, and the flags by their names in Go."""
    states = psutil.net_if_stats()
    numbers = {name: number for number, name in socket.if_nameindex()}
    for name, entries in sorted(psutil.net_if_addrs().items(), key=lambda item: numbers.get(item[0], 0)):
        flags = set()
        if (state := states.get(name)) is not None:
            words = state.flags or ("up" if state.isup else "")  # Windows has no flags
            flags = {_FLAGS.get(flag, flag) for flag in words.split(",") if flag}
        for entry in entries:
            if entry.family in (socket.AF_INET, socket.AF_INET6):
                address = ipaddress.ip_address(entry.address.partition("%")[0])
                mask = entry.netmask
                prefix = int(ipaddress.ip_address(mask)).bit_count() if mask else address.max_prefixlen
                yield name, ipaddress.ip_interface((address, prefix)), flags


def default_route_interfaces() -> set[str]:
    """The interface that the default route of a Mac leads through. psutil does not know routes."""
    if sys.platform == "darwin":
        with suppress(OSError, subprocess.SubprocessError):
            route = ["/sbin/route", "-n", "get", "default"]
            return parse_route(subprocess.run(route, capture_output=True, text=True, timeout=_ROUTE_SECONDS).stdout)
    return set()


def parse_route(text: str) -> set[str]:
    r"""
    Find the interface in the output of route(8).

    >>> parse_route("destination: default\n    gateway: 192.168.1.1\n  interface: en0\n")
    {'en0'}
    """
    pairs = (line.partition(":") for line in text.splitlines())
    return {value.strip() for name, _, value in pairs if name.strip() == "interface"}

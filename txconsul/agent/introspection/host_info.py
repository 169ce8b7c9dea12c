"""
Facts about the agent's machine: memory and disk in bytes, processors, the system; for C{/v1/agent/host}, and as gauges.

Source: Consul's documentation of C{/v1/agent/host} and of C{telemetry.enable_host_metrics}.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IReactorTime

from txconsul.metrics.metrics import Gauge
from txconsul.storage.disk_thread import Worker
from txconsul.system.host import CPUTimes, DiskFacts, disk, memory, processors, system, uptime

#: Maximum seconds for which L{DiskUsage.measure} waits for the disk.
MEASURE_SECONDS = 0.5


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
        self._busy_since: float | None = None
        self.latest: DiskFacts | None = None

    def refresh(self) -> Deferred[None]:
        """
        Update L{latest}, unless an update is running.

        @return: a Deferred that fires when this call is done.
        """
        if self._busy_since is not None or not self._path:
            return succeed(None)
        self._busy_since = self._clock.seconds()
        return self._worker.run(disk, self._path).addErrback(lambda failure: None).addCallback(self._store_result)

    def _store_result(self, usage: DiskFacts | None) -> None:
        self._busy_since, self.latest = None, usage

    def seconds_waiting(self) -> float:
        """For how long the running update has waited for the disk, or for the writes before it."""
        return 0.0 if self._busy_since is None else self._clock.seconds() - self._busy_since

    def measure(self) -> Deferred[DiskFacts | None]:
        """Return a new result, or the last one if the disk is slow or another update is running."""
        done: Deferred[None] = Deferred()
        self.refresh().addCallback(done.callback)
        return done.addTimeout(MEASURE_SECONDS, self._clock, lambda *_: None).addCallback(lambda _: self.latest)


def host_gauges(times: CPUTimes, disk_usage: DiskUsage) -> Iterator[Gauge]:
    """Yield the gauges of C{telemetry.enable_host_metrics}. The disk was measured after the previous call."""
    disk_usage.refresh()
    try:
        memory_usage = memory()
        for name in ("total", "available", "used", "free"):
            yield Gauge(f"host.memory.{name}", memory_usage[name])
        yield Gauge("host.memory.used_percent", memory_usage["usedPercent"])
        for cpu, shares in times.look().items():
            for name, share in shares.items():
                yield Gauge(f"host.cpu.{name}", share, (("cpu", cpu),))
        if (usage := disk_usage.latest) is not None:
            labels = (("path", usage["path"]),)
            for name, size in (("size", usage["total"]), ("used", usage["used"]), ("available", usage["free"])):
                yield Gauge(f"host.disk.{name}", size, labels)
            yield Gauge("host.disk.used_percent", usage["usedPercent"], labels)
            yield Gauge("host.disk.inodes_percent", usage["inodesUsedPercent"], labels)
        yield Gauge("host.uptime", int(uptime()))
    except OSError, ValueError, KeyError, IndexError:  # the files are missing, or have another format on this system
        return

"""
Gauges of the process, computed when the metrics are read.

Source: Consul's "Agent telemetry reference". For Consul's metrics of Go's runtime, these are the closest
values of Python's: see docs/metrics.md.
"""

from __future__ import annotations

import gc
import sys
import threading
from collections.abc import Callable, Iterator

from txconsul import CONSUL_VERSION
from txconsul.agent.monitoring.telemetry import Telemetry
from txconsul.metrics.metrics import Gauge
from txconsul.system.processes import own_memory


def runtime_gauges(telemetry: Telemetry, memory_blocks: Callable[[], int] = sys.getallocatedblocks) -> Iterator[Gauge]:
    """Yield the gauges for the memory, objects, threads and garbage collections of this process."""
    try:
        resident, virtual = own_memory()
        yield Gauge("runtime.alloc_bytes", resident)
        yield Gauge("runtime.sys_bytes", virtual)
    except OSError, ValueError:  # this system does not report it
        pass
    yield from (
        Gauge("runtime.heap_objects", memory_blocks()),
        Gauge("runtime.num_goroutines", threading.active_count()),
        Gauge("runtime.total_gc_runs", sum(generation["collections"] for generation in gc.get_stats())),
        Gauge("runtime.total_gc_pause_ns", telemetry.collected_ns),
        Gauge("version", 1, (("version", CONSUL_VERSION), ("pre_release", ""))),
    )

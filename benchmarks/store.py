"""
CPU time of the replicated state for writes, reads, waiting queries and snapshots, compared with a plain dict.

    python -m benchmarks.store [KEYS]
"""

import gc
import io
import sys
from collections.abc import Callable
from time import process_time

from benchmarks.report import print_header, print_row
from txconsul.records.codec.gomsgpack import encode
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.state.db.watches import kv_key, kv_prefix
from txconsul.state.machine import StateMachine

KEYS = 1_000_000
#: A short measurement is repeated this often, and the lowest figure counts.
ROUNDS = 3


def lowest_cpu_us(run: Callable[[], object], count: int) -> float:
    """CPU microseconds per operation, in the fastest round. @param count: the operations of one call of C{run}."""
    cpu_time = []
    for _ in range(ROUNDS):
        started = process_time()
        run()
        cpu_time.append(process_time() - started)
    return min(cpu_time) / count * 1e6


def print_figure(what: str, figure: str, remark: str = "") -> None:
    print_row(what, f"{figure} ({remark})" if remark else figure)


def set_command(key: bytes, value: bytes) -> tuple[bytes, KVSRequest]:
    request = KVSRequest(op="set", dir_ent=DirEntry(key=key, value=value))
    return bytes([Command.KVS]) + encode(request), request


def measure_keys(count: int) -> StateMachine:
    """Fill a state machine with keys, and measure writes and reads."""
    machine = StateMachine()
    keys = [b"service/%d/key/%08d" % (n % 97, n) for n in range(count)]
    inserts = [set_command(key, b"value") for key in keys]
    plain: dict[bytes, DirEntry] = {}

    def fill() -> None:
        index = 0
        for data, record in inserts:
            index += 1
            machine.apply(index, data, record)
            if not index & 63:
                machine.applied(index)
        machine.applied(index)

    started = process_time()
    fill()
    cpu_time = (process_time() - started) / count * 1e6
    print_figure("write a new key", f"{cpu_time:.2f} µs")

    inserts.clear()
    updates = [set_command(key, b"other%d" % n) for n, key in enumerate(keys[: min(count, 100_000)])]
    position = [count]

    def overwrite() -> None:
        index = position[0]
        for data, record in updates:
            index += 1
            machine.apply(index, data, record)
            if not index & 63:
                machine.applied(index)
        position[0] = index

    def change_values() -> None:
        updates[:] = [
            (data, KVSRequest(op="set", dir_ent=DirEntry(key=r.dir_ent.key, value=b"%d" % position[0])))
            for data, r in updates
        ]

    figures = []
    for _ in range(ROUNDS):
        change_values()
        started = process_time()
        overwrite()
        figures.append((process_time() - started) / len(updates) * 1e6)

    def dict_write() -> None:
        for _, record in updates:
            entry = record.dir_ent
            plain[entry.key] = entry

    dict_us = lowest_cpu_us(dict_write, len(updates))
    print_figure("write an existing key", f"{min(figures):.2f} µs", f"a dict alone {dict_us:.2f} µs")
    from_bytes = [bytes([Command.KVS]) + encode(record) for _, record in updates[:20_000]]

    def decode_and_apply() -> None:
        for n, data in enumerate(from_bytes):
            machine.apply(n + 1, data, None)
        machine.applied(1)

    print_figure(
        "the same from its encoded bytes, as a follower does",
        f"{lowest_cpu_us(decode_and_apply, len(from_bytes)):.2f} µs",
    )
    get, read_keys = machine.store.kv.get, keys[: len(updates)]

    def read() -> None:
        for key in read_keys:
            get(key)

    def dict_read() -> None:
        for key in read_keys:
            plain.get(key)

    print_figure(
        "read a key",
        f"{lowest_cpu_us(read, len(read_keys)):.2f} µs",
        f"a dict alone {lowest_cpu_us(dict_read, len(read_keys)):.2f} µs",
    )
    kv = machine.store.kv
    entries = len(kv.list(b"service/1/")[1])
    print_figure(f"list {entries:,} keys", f"{lowest_cpu_us(lambda: kv.list(b'service/1/'), entries):.2f} µs per key")
    return machine


def measure_watches(machine: StateMachine) -> None:
    """Measure starting to wait, a write that wakes nobody, and waking 10,000 queries."""
    watches, waiters = machine.store.watches, 10_000
    wakeups = [0]

    def wake() -> None:
        wakeups[0] += 1

    def wait() -> None:
        for n in range(waiters):
            watches.wait((kv_key(b"waited/%d" % n),), wake)
            watches.wait((kv_prefix(b"waited/%d/" % n),), wake)

    print_figure("start to wait for a key or a prefix", f"{lowest_cpu_us(wait, 2 * waiters):.2f} µs")
    data, _ = set_command(b"elsewhere/1", b"")
    index = [10**9]

    def write_other_key() -> None:
        for _ in range(1000):
            index[0] += 1
            request = KVSRequest(op="set", dir_ent=DirEntry(key=b"elsewhere/1", value=b"%d" % index[0]))
            machine.apply(index[0], data, request)
            machine.applied(index[0])

    print_figure(
        f"a single write, while {len(watches):,} queries wait for other keys",
        f"{lowest_cpu_us(write_other_key, 1000):.2f} µs",
    )
    watches.wake_all()
    for _ in range(waiters):
        watches.wait((kv_key(b"one"),), wake)
    started = process_time()
    watches.wake([kv_key(b"one")])
    print_figure(f"wake {waiters:,} queries for one key", f"{(process_time() - started) * 1e3:.1f} ms")


def measure_snapshots(machine: StateMachine, count: int) -> None:
    """Measure freezing the state, writing the snapshot and restoring it."""
    gc.collect()
    started = process_time()
    pieces = machine.freeze()
    freeze_seconds = process_time() - started
    started, longest, stream = process_time(), 0.0, bytearray()
    last = started
    for piece in pieces:
        stream += piece
        now = process_time()
        longest, last = max(longest, now - last), now
    print_figure(f"freeze {count:,} keys for a snapshot", f"{freeze_seconds * 1e3:.0f} ms")
    print_figure("write the snapshot", f"{process_time() - started:.2f} s", f"longest step {longest * 1e3:.1f} ms")
    other, longest = StateMachine(), 0.0
    started = last = process_time()
    for _ in other.restore(io.BytesIO(bytes(stream))):
        now = process_time()
        longest, last = max(longest, now - last), now
    print_figure(
        f"restore its {len(stream) / 1e6:.0f} MB",
        f"{process_time() - started:.2f} s",
        f"longest step {longest * 1e3:.0f} ms",
    )
    assert dict(other.store.tables.kv.rows) == dict(machine.store.tables.kv.rows)


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else KEYS
    print_header("what", "CPU time")
    machine = measure_keys(count)
    measure_watches(machine)
    measure_snapshots(machine, count)


if __name__ == "__main__":
    main()

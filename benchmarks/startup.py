"""
How long a server with many keys takes to start.

    python -m benchmarks.startup [--keys 1000000] [--log 0]

Builds a data directory with a snapshot of small keys, followed by C{--log} entries in the log, and starts a server on
it. Prints the seconds until the server is the leader, and its peak of resident memory.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from benchmarks.agents import ROOT, memory_mb
from benchmarks.report import print_header, print_row
from txconsul.records.codec import gomsgpack
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.raft.log import Configuration, Entry, Server
from txconsul.state.machine import StateMachine
from txconsul.storage.directory import DataDirectory, store_node_id
from txconsul.storage.disk_thread import Inline
from txconsul.storage.segments import SegmentLog
from txconsul.storage.snapshots import SnapshotStore
from txconsul.storage.stable import StableStore

__all__ = ["build", "start"]

NODE_ID = "0b5a7b2e-7c53-4a4b-9b3c-3f7ed0cf0f0e"
#: The index of the log before the first key.
INDEX_BEFORE_KEYS = 10


def build(path: Path, keys: int, log: int = 0, commands: Iterable[tuple[Command, Any]] = ()) -> None:
    """
    Create the data directory of a single server with C{keys} keys in a snapshot and C{log} writes after it.

    @param commands: applied before the snapshot is taken, each with its record.
    """
    directory = DataDirectory(path)
    directory.open()
    store_node_id(directory.node_id, NODE_ID)
    configuration = Configuration(servers=(Server(id=NODE_ID, address="127.0.0.1:8300"),))
    last = INDEX_BEFORE_KEYS + keys
    machine = StateMachine()
    for number in range(keys):
        index = INDEX_BEFORE_KEYS + number + 1
        entry = DirEntry(
            key=b"service/%02d/instance/%07d" % (number % 64, number),
            value=b"value %d" % number,
            create_index=index,
            modify_index=index,
        )
        machine.store.tables.kv.put(entry.key, entry)
        machine.store.tables.journal.clear()
    machine.store.tables.indexes.put("kvs", last)
    for command, record in commands:
        last += 1
        result = machine.apply_decoded(last, command, record)
        if isinstance(result, Exception):
            raise result
        machine.applied(last)
    sink = SnapshotStore(str(directory.snapshots), Inline()).create(last, 2, configuration, 1)
    for piece in machine.freeze():
        sink.write(piece)
    sink.finish()
    entries = SegmentLog(str(directory.raft), Inline())
    if log:
        entries.reset(last)
        for number in range(log):
            request = KVSRequest(datacenter="dc1", op="set", dir_ent=DirEntry(key=b"late/%d" % number, value=b"x"))
            data = bytes((Command.KVS,)) + gomsgpack.encode(request)
            entries.append([Entry(index=last + 1 + number, term=2, type=0, data=data)])
            if number % 1000 == 999:
                entries.sync()
        entries.sync()
    entries.close()
    StableStore(str(directory.vote)).store(2, NODE_ID)
    directory.close()


def start(path: Path, root: Path, host: str = "127.0.0.1") -> tuple[float, float, list[str]]:
    """
    Start a server on the data, at an IP address.

    @return: seconds until it is the leader, its peak of memory in MB, and the lines that it logged.
    """
    configuration = {
        "server": True,
        "bootstrap_expect": 1,
        "data_dir": str(path),
        "bind_addr": host,
        "client_addr": host,
        "addresses": {"http": f"unix://{path}.sock"},
    }
    file = path.with_suffix(".json")
    file.write_text(json.dumps(configuration))
    started = time.monotonic()
    process = subprocess.Popen(
        [sys.executable, "-m", "txconsul", "agent", "-config-file", str(file)],
        cwd=root,
        stdout=subprocess.PIPE,
        text=True,
    )
    lines: list[str] = []
    try:
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line.rstrip())
            if "Leadership is established" in line:
                break
        else:
            raise SystemExit("\n".join(["the server has stopped:", *lines]))
        return time.monotonic() - started, memory_mb(process.pid, "VmHWM"), lines
    finally:
        process.terminate()
        process.communicate(timeout=30)


def main(arguments: list[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="How long a server with many keys takes to start.")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--log", type=int, default=0, help="entries in the log behind the snapshot")
    options = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory(prefix="txc-") as folder:
        path = Path(folder) / "data"
        build(path, options.keys, options.log)
        seconds, peak_mb, _ = start(path, ROOT)
    print_header("keys", "entries in the log", "leader after", "peak of resident memory")
    print_row(f"{options.keys:,}", f"{options.log:,}", f"{seconds:.1f} s", f"{peak_mb:.0f} MB")


if __name__ == "__main__":
    main()

"""The stores that an agent's configuration asks for."""

import os
from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.trial.unittest import TestCase

from tests import slow
from tests.agent.configuring import host_info
from txconsul.assembly.startup import explain_error, host_node_id, open_stores
from txconsul.configuration import agent_flags, load
from txconsul.storage.file_system import FileDenied
from txconsul.testing.contracts.stores import entries

RANDOM = "11111111-2222-4333-8444-555555555555"


class StoresTests(TestCase):
    """C{raft_logstore} and C{disable_host_node_id}."""

    async def written(self, hcl: str) -> tuple[list[int], int, str]:
        """Write a log. Return the sizes of its segments, the number of cached entries, and the node ID."""
        directory = self.mktemp()
        configuration = load(agent_flags(["-server", f"-data-dir={directory}", "-hcl", hcl]), host=host_info())
        stores = open_stores(configuration, reactor, lambda: RANDOM)
        log: Any = stores.log
        log.append(entries(1, 3, size=10))
        await log.sync()
        cached = len(log._tail)
        sizes = [one.stat().st_size for one in Path(directory).glob("raft/*") if one.stat().st_size >= 1 << 20]
        await stores.close()
        return sizes, cached, stores.node_id

    async def test_log(self) -> None:
        """
        By default, the Raft log has segments of 16 MiB and caches new entries. C{raft_logstore} can set another size
        and switch the cache off.
        """
        self.assertEqual(await self.written(""), ([16 << 20], 3, RANDOM))
        wanted = "raft_logstore { disable_log_cache = true wal { segment_size_mb = 2 } }"
        self.assertEqual(await self.written(wanted), ([2 << 20], 0, RANDOM))

    @slow
    async def test_eventsOfKeys(self) -> None:
        """
        The stored history of key/value events survives a restart, and begins empty if its file is damaged. A start
        without the setting deletes its folder.
        """
        directory = self.mktemp()

        async def reopened(hcl: str) -> int | None:
            """The last index of the history. It gets three further ones."""
            configuration = load(agent_flags([f"-data-dir={directory}", "-hcl", hcl]), host=host_info())
            stores = open_stores(configuration, reactor, lambda: RANDOM)
            log: Any = stores.kv_events
            last = None if log is None else log.last
            if log is not None:
                log.append(entries(log.last + 1, 3, size=10))
                await log.sync()
            await stores.close()
            return last

        wanted = "server = true, kv_events { enabled = true }"
        self.assertEqual([await reopened(wanted), await reopened(wanted)], [0, 3])
        (newest,) = Path(directory).glob("kv-events/*.log")
        newest.write_bytes(b"x" * 5000)
        self.assertEqual([await reopened(wanted), await reopened(wanted)], [0, 3])
        self.assertIsNone(await reopened(""))
        self.assertFalse(Path(directory, "kv-events").exists())

    async def test_hostID(self) -> None:
        """
        With C{disable_host_node_id = false}, the node ID is derived from the machine's ID, or is random if the machine
        has none.
        """
        *_, found = await self.written("disable_host_node_id = false")
        self.assertEqual(found, host_node_id() or RANDOM)

    async def test_inMemory(self) -> None:
        """Without a data directory, there are no files."""
        stores = open_stores(load(agent_flags(["-dev"]), host=host_info()), reactor, lambda: RANDOM)
        await stores.close()
        self.assertEqual((stores.data_directory, stores.serf), (None, ""))

    def test_files(self) -> None:
        """
        L{host_node_id} skips missing and empty files, and derives from the first machine ID the same node ID as Consul.
        Without such a file, it returns C{None}.
        """
        directory = self.mktemp()
        os.makedirs(directory)
        paths = [os.path.join(directory, name) for name in "abc"]
        self.assertIsNone(host_node_id(paths))
        Path(paths[1]).write_text("\n", encoding="ascii")
        Path(paths[2]).write_text("0123456789abcdef0123456789ABCDEF\n", encoding="ascii")
        self.assertEqual(host_node_id(paths), "60707c5c-93a3-5790-6fe1-18861b0fb271")


class ErrorTests(TestCase):
    def test_deniedFile(self) -> None:
        """L{explain_error} describes a denied access to a file with the file's name and advice that mentions chmod."""
        self.assertRegex(explain_error(PermissionError(13, "denied", "node-id")), "^node-id: .* or chmod$")

    def test_otherDenials(self) -> None:
        """A denial without a file, or with its own explanation, gets no advice, such as to move the data."""
        for error in (PermissionError(13, "denied"), FileDenied("use chmod")):
            self.assertEqual(explain_error(error), str(error))

"""What an agent creates at its first use may fail once, and works later. docs/internals/agent.md has the list."""

import errno
import socket
import tempfile
from importlib import metadata
from pathlib import PurePath
from threading import Thread

from twisted.internet import reactor
from twisted.trial.unittest import TestCase

from tests import slow
from tests.waiting import DEADLINE_SECONDS
from txconsul.agent.cache.streaming import health_streams
from txconsul.features.envoy.proxies import envoy_api
from txconsul.storage import disk_thread
from txconsul.system.unix_sender import UnixSender
from txconsul.testing import MemoryCluster

NO_THREAD, NO_FILE = RuntimeError("can't start new thread"), OSError(errno.EMFILE, "Too many open files")


class FirstUseTests(TestCase):
    def fail_once(self, owner, name, error):
        def fail(*_):
            patch.restore()
            self.has_failed = True
            raise type(error)(*error.args)

        self.has_failed, patch = False, self.patch(owner, name, fail)
        self.addCleanup(lambda: self.assertTrue(self.has_failed))

    async def test_diskThread(self):
        """If the disk thread fails to start once, its tasks still run later, in their order."""
        self.patch(disk_thread, "RETRY_SECONDS", 0)
        self.fail_once(Thread, "start", NO_THREAD)
        thread, done = disk_thread.DiskThread(reactor, "test"), []
        for number in range(3):
            thread.run(done.append, number)
        await thread.close()
        self.assertEqual(done, [0, 1, 2])

    def test_unixSender(self):
        """If the sender's thread fails to start once, the messages that wait for a slow receiver still arrive."""
        self.fail_once(Thread, "start", NO_THREAD)
        with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
            receiver.bind(f"{folder}/socket")
            receiver.settimeout(DEADLINE_SECONDS)
            sender = UnixSender([f"{folder}/socket"], [socket.SOCK_DGRAM], float)
            self.addCleanup(sender.close)
            while not self.has_failed:
                self.assertTrue(sender.send(b"early"))
            sender.send(b"last")
            while (message := receiver.recv(10)) != b"last":
                self.assertEqual(message, b"early")

    @slow
    def test_streaming(self):
        """
        If importing the streaming code fails once, a blocking query serves that request, and a later request is
        streamed.
        """
        self.fail_once(health_streams, "import_module", NO_FILE)
        with MemoryCluster(1, 1) as cluster:
            for backend in ("blocking-query", "streaming"):
                cluster.advance(health_streams.IMPORT_RETRY_SECONDS)
                response = cluster["client1"].ask("GET", "/v1/health/service/consul?index=1")
                self.assertEqual(response.headers["x-consul-query-backend"], backend)
        self.assertEqual(len(self.flushLoggedErrors(OSError)), 1)

    def test_envoyAPI(self):
        """If importing Envoy's API fails once, the caller gets the error, and the next call loads the API."""
        envoy_api.load_envoy_api.cache_clear()
        self.addCleanup(envoy_api.load_envoy_api.cache_clear)
        self.patch(metadata, "files", lambda name: [PurePath("envoy/v3/a_pb2.py")])
        self.patch(envoy_api, "import_module", str)
        self.fail_once(envoy_api, "import_module", NO_FILE)
        self.assertRaises(OSError, envoy_api.load_envoy_api)
        self.assertIsInstance(envoy_api.load_envoy_api(), envoy_api._LoadedAPI)

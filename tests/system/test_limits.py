"""The limits of open files and of sockets. Where macOS differs from Linux, its responses are simulated."""

import errno
import os
import resource
import socket
import sys
import tempfile
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.waiting import DEADLINE_SECONDS
from txconsul.system import processes, sockets
from txconsul.system.unix_sender import UnixSender


class FileLimitTests(SynchronousTestCase):
    def best(self, soft: int, hard: int, reactor: str = "OtherReactor") -> int:
        with (
            patch.object(resource, "getrlimit", return_value=(soft, hard)),
            patch.dict(sys.modules, {"twisted.internet.reactor": type(reactor, (), {})()}),
        ):
            return processes.best_file_limit()

    def test_unlimited(self) -> None:
        """
        C{best_file_limit} returns the hard limit of open files. If that is unlimited, it returns 10,240, or a finite
        soft limit that is higher.
        """
        unlimited = resource.RLIM_INFINITY
        found = [self.best(soft, unlimited) for soft in (256, 50000, unlimited)]
        self.assertEqual([*found, self.best(256, 99999)], [10240, 50000, 10240, 99999])

    def test_select(self) -> None:
        """With the select reactor, C{best_file_limit} returns the hard limit of open files, but at most 1,024."""
        self.assertEqual([self.best(256, hard, "SelectReactor") for hard in (512, 99999)], [512, 1024])


class StrictSocket(socket.socket):
    """Refuses large buffers and source addresses."""

    def setsockopt(self, level: int, option: int, value: int) -> None:
        if value > 100_000:
            raise OSError(errno.ENOBUFS, "No buffer space available")
        super().setsockopt(level, option, value)

    def sendmsg(self, *arguments: object) -> int:
        raise OSError(errno.EINVAL, "Invalid argument")


class SocketTests(SynchronousTestCase):
    def test_buffers(self) -> None:
        """
        C{set_datagram_buffers} reduces a receive buffer size that the system refuses until it is accepted, and enlarges
        a small send buffer. The expected sizes are doubled, since Linux reports twice the size that was set.
        """
        self.patch(sockets, "IS_LINUX", False)
        with StrictSocket(type=socket.SOCK_DGRAM) as udp:
            udp.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 9216)
            sockets.set_datagram_buffers(udp, 4 << 20)
            sizes = [udp.getsockopt(socket.SOL_SOCKET, option) for option in (socket.SO_RCVBUF, socket.SO_SNDBUF)]
        self.assertEqual(sizes, [2 * 65536] * 2)

    def test_refusedSource(self) -> None:
        """
        C{send_from} still sends a datagram if the system refuses C{sendmsg}, which would choose the source address.
        """
        with StrictSocket(type=socket.SOCK_DGRAM) as udp:
            udp.bind(("127.0.0.1", 0))
            udp.settimeout(DEADLINE_SECONDS)
            sockets.send_from(udp, b"response", [], udp.getsockname())
            self.assertEqual(udp.recv(100), b"response")

    def test_unixPath(self) -> None:
        """The error for a long path names the limit."""
        with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as listener:
            longest = f"{directory}/".ljust(sockets.UNIX_PATH_BYTES_MAX, "a")
            error = self.assertRaises(OSError, sockets.bind_unix, listener, longest + "a")
            self.assertIn(f"at most {len(longest)} bytes", error.strerror)
            sockets.bind_unix(listener, longest)
            self.assertTrue(os.path.exists(longest))

    def test_fullUnixSocket(self) -> None:
        """If sending to a Unix socket fails with C{ENOBUFS} a few times, the messages are still delivered, in order."""
        refusals = [OSError(errno.ENOBUFS, "No buffer space available")] * 3

        def send(sender: socket.socket, data: bytes, flags: int) -> int:
            if refusals:
                raise refusals.pop()
            return os.write(sender.fileno(), data)

        with (
            tempfile.TemporaryDirectory() as directory,
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver,
            patch.object(socket.socket, "send", send),
        ):
            receiver.bind(f"{directory}/log")
            receiver.settimeout(DEADLINE_SECONDS)
            sender = UnixSender([f"{directory}/log"], [socket.SOCK_DGRAM])
            self.addCleanup(sender.close)
            self.assertEqual([sender.send(b"1"), sender.send(b"2")], [True, True])
            self.assertEqual([receiver.recv(10), receiver.recv(10)], [b"1", b"2"])

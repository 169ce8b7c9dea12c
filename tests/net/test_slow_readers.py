"""A peer that reads slowly keeps its connection, although the kernel takes no more data for a long time."""

import socket
import struct
from math import inf
from typing import Any
from unittest import mock, skipUnless

from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests.net.fake_pollers import Poller
from txconsul.net.stream import Stream, stalled_seconds
from txconsul.net.tls.transport import TLSTransport
from txconsul.rpc.frames import FrameConnection
from txconsul.rpc.yamux.connection import WRITE_TIMEOUT, Multiplex
from txconsul.system import IS_LINUX
from txconsul.system.sockets import seconds_without_progress


class WriteTimeoutTests(SynchronousTestCase):
    """The write timeout counts from the last progress."""

    def check(self, clock: Clock, protocol: Any) -> None:
        transport: Any = StringTransport()
        transport.stalled_seconds = lambda: clock.seconds() - 4
        protocol.makeConnection(transport)
        protocol.pauseProducing()
        clock.advance(WRITE_TIMEOUT + 3)
        self.assertFalse(transport.disconnecting)
        clock.advance(1)
        self.assertTrue(transport.disconnecting)

    def test_yamux(self) -> None:
        """The write timeout of a multiplexed connection counts from the last progress."""
        clock = Clock()
        self.check(clock, Multiplex(clock, False))

    def test_frames(self) -> None:
        """The write timeout of a connection with frames counts from the last progress."""
        clock = Clock()
        self.check(clock, FrameConnection(clock))


@skipUnless(IS_LINUX, "only Linux has this")
class ProgressTests(SynchronousTestCase):
    """What the kernel says about a connection."""

    def test_throughTLS(self) -> None:
        """The progress of a real connection is known inside TLS, until the connection is closed."""
        tls = TLSTransport(mock.Mock(), mock.Mock(), is_client=True)
        with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
            tls.transport = Stream(client, "", Clock(), Poller())
            self.assertLess(stalled_seconds(tls), inf)
        self.assertEqual(stalled_seconds(tls), inf)

    def test_sentAndAcknowledged(self) -> None:
        """
        The time without progress is the longer of the times since the last sent data and the last acknowledgement, and
        is infinite if the kernel leaves these fields empty.
        """
        for segment, sent, acknowledged, seconds in ((1400, 5, 9000, 9), (1400, 9000, 5, 9), (0, 0, 0, inf)):
            connected = mock.Mock()
            connected.getsockopt.return_value = struct.pack(
                "15I", *[0] * 4, segment, *[0] * 6, sent, 0, 0, acknowledged
            )
            self.assertEqual(seconds_without_progress(connected), seconds)

"""Service health by streaming, as Consul's client agents read it."""

from typing import Any

from twisted.internet.protocol import Factory
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.envoys import Calling
from txconsul.net.grpc.client import CallFailed, SingleCall
from txconsul.net.grpc.server import StatusCode
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.testing import MemoryCluster


class OnServerPort(SingleCall):
    """A call on the port that gRPC shares with other protocols."""

    def connectionMade(self) -> None:
        """Say which protocol follows."""
        transport: Any = self.transport
        transport.write(bytes([FirstByte.GRPC]))
        super().connectionMade()


class StreamingTests(SynchronousTestCase):
    """C{rpc.enable_streaming}."""

    def test_disabled(self) -> None:
        """
        By default, the streaming method exists and refuses an empty request as invalid. With C{rpc.enable_streaming =
        false}, it is unimplemented.
        """
        for rpc, status in (({}, StatusCode.INVALID_ARGUMENT), ({"enable_streaming": False}, StatusCode.UNIMPLEMENTED)):
            cluster = MemoryCluster(1, configuration={"rpc": rpc}).start()
            self.addCleanup(cluster.stop)
            cluster.advance(3)
            calling = Calling("")
            calling._saying = [b""]
            call = OnServerPort("/subscribe.StateChangeSubscription/Subscribe", "server", calling.begin)
            factory: Any = Factory.forProtocol(lambda made=call: made)
            cluster.client.connect(f"tcp:{cluster['server1'].address}:8300", factory)
            cluster.advance(1)
            call.end()
            cluster.advance(1)
            error = self.failureResultOf(call.ended, CallFailed).value
            assert isinstance(error, CallFailed)
            self.assertEqual(error.status, status)

"""The transports that come with txconsul."""

from txconsul.transports.mesh_gateway.provider import MeshGatewayTransport
from txconsul.transports.providers import DirectTransport, TwistedTransport
from txconsul.transports.proxy.provider import ProxyTransport
from txconsul.transports.tls.provider import TLSProvider

direct = DirectTransport()
twisted = TwistedTransport()
tls = TLSProvider()
proxy = ProxyTransport()
mesh_gateway = MeshGatewayTransport()

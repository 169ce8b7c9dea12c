"""The transports that come with txconsul."""

from txconsul.transports.providers import DirectTransport, TwistedTransport
from txconsul.transports.tls.provider import TLSTransport

direct = DirectTransport()
twisted = TwistedTransport()
tls = TLSTransport()

"""The transports that come with txconsul."""

from txconsul.transports.providers import DirectTransport, TwistedTransport

direct = DirectTransport()
twisted = TwistedTransport()

"""A program that forwards TCP connections to Twisted's endpoints. Each argument is C{HOST:PORT=DESCRIPTION}."""

import sys

from twisted.internet import reactor
from twisted.internet.endpoints import clientFromString
from twisted.internet.protocol import Factory
from twisted.protocols.portforward import ProxyClientFactory, ProxyServer


class EndpointForwarder(ProxyServer):
    """Connects to its factory's endpoint, and closes the connection if that fails."""

    def connectionMade(self) -> None:
        self.transport.pauseProducing()
        onward = ProxyClientFactory()
        onward.setServer(self)
        self.factory.endpoint.connect(onward).addErrback(lambda _: self.transport.loseConnection())


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        address, _, description = argument.partition("=")
        host, port = address.split(":")
        factory = Factory.forProtocol(EndpointForwarder)
        factory.endpoint = clientFromString(reactor, description)
        reactor.listenTCP(int(port), factory, interface=host)
    reactor.run()

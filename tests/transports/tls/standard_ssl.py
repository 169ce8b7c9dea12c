"""A transport for gossip on the standard module C{ssl}, with only public names of txconsul."""

import os
import ssl
from tempfile import TemporaryDirectory

from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat
from twisted.internet.defer import fail
from twisted.internet.error import ConnectError
from twisted.protocols.policies import ProtocolWrapper, WrappingFactory
from twisted.python.components import proxyForInterface
from zope.interface import implementer

from txconsul.interfaces import INetwork, ITransportProvider
from txconsul.transports.framing import FramedNetwork

#: Leaves the dates to C{verify_peer}, which knows the simulated time of a secured cluster.
NO_CHECK_TIME = 0x200000


def ssl_context(identity, authorities, is_server):
    """Return the context of one side. C{ssl} reads keys only from files, so the key is written encrypted."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | NO_CHECK_TIME
    context.load_verify_locations(cadata=b"".join(one.public_bytes(Encoding.DER) for one in authorities))
    password = os.urandom(32).hex().encode()
    key = identity.private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(password))
    with TemporaryDirectory() as directory:
        with open(os.path.join(directory, "identity.pem"), "wb") as file:
            file.writelines([key, *(one.public_bytes(Encoding.PEM) for one in identity.chain)])
        context.load_cert_chain(file.name, password=password)
    return context


class SSLConnection(ProtocolWrapper):
    """Passes no data in either direction until the peer is verified."""

    def __init__(self, factory, protocol):
        super().__init__(factory, protocol)
        self.network, self.chain, self.is_verified = factory.network, [], False
        self._in, self._out, self._unsent = ssl.MemoryBIO(), ssl.MemoryBIO(), b""
        self._ssl = self.network.ssl_context(factory.is_server).wrap_bio(self._in, self._out, factory.is_server)

    def makeConnection(self, transport):
        super().makeConnection(transport)
        self.dataReceived(b"")

    def dataReceived(self, data):
        self._in.write(data)
        try:
            if not self.chain:
                self._ssl.do_handshake()
                self.chain = self._ssl.get_unverified_chain()
                self.network.connections.append(self)
                self.verify()
            while self.is_verified and (plain := self._ssl.read(65536)):
                super().dataReceived(plain)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            self._refuse(error)
        self.write(b"")

    def verify(self):
        try:
            self.network.mutual.verify_peer(self.chain)
            self.is_verified = True
        except ValueError as error:
            self._refuse(error)

    def _refuse(self, error):
        self.is_verified = False
        self.network.refusals.append(str(error))
        self.transport.abortConnection()

    def write(self, data):
        self._unsent += data
        while self.is_verified and self._unsent:
            self._unsent = self._unsent[self._ssl.write(self._unsent) :]
        if self._out.pending:
            self.transport.write(self._out.read())
        if self.disconnecting and not self._unsent:
            self.transport.loseConnection()

    def writeSequence(self, data):
        self.write(b"".join(data))

    def loseConnection(self):
        self.disconnecting = True
        self.write(b"")

    def connectionLost(self, reason):
        if self.chain:
            self.network.connections.remove(self)
        super().connectionLost(reason)


class SSLFactory(WrappingFactory):
    noisy = False

    def __init__(self, network, factory, is_server):
        super().__init__(factory)
        self.network, self.is_server = network, is_server

    def buildProtocol(self, address):
        protocol = self.network.tls.identity and self.wrappedFactory.buildProtocol(address)
        return protocol and SSLConnection(self, protocol)


class SSLNetwork(proxyForInterface(INetwork)):
    def __init__(self, below, context):
        self.original, self.tls = below, context.tls
        self.mutual = self.tls.mutual("servers" if context.link == "wan" else "datacenter")
        self.connections, self.refusals, self._contexts = [], [], {}
        self.tls.listen(self._on_change)

    def _on_change(self):
        self._contexts.clear()
        for connection in list(self.connections):
            connection.verify()

    def ssl_context(self, is_server):
        if is_server not in self._contexts:
            self._contexts[is_server] = ssl_context(self.tls.identity, self.tls.authorities, is_server)
        return self._contexts[is_server]

    def listen(self, description, factory):
        return self.original.listen(description, SSLFactory(self, factory, True))

    def connect(self, description, factory):
        if self.tls.identity is None:
            return fail(ConnectError(string="the agent has no certificate yet"))
        connecting = self.original.connect(description, SSLFactory(self, factory, False))
        return connecting.addCallback(lambda connection: connection.wrappedProtocol)


@implementer(ITransportProvider)
class SSLTransport:
    """@ivar networks: the last one for each C{context.tls} and link."""

    name = "ssl"

    def __init__(self):
        self.networks = {}

    def network(self, options, below, context):
        if context.traffic != "gossip":
            return below
        network = self.networks[context.tls, context.link] = SSLNetwork(below, context)
        return FramedNetwork(network, context)

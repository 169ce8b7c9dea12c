"""An HTTP page with addresses to join."""

from twisted.internet.protocol import Protocol


class Page(Protocol):
    """Returns the addresses for a role."""

    def dataReceived(self, data: bytes) -> None:
        """Handle a request."""
        assert self.transport is not None
        found = data.startswith(b"GET /hosts?role=consul ")
        self.transport.write(b"HTTP/1.0 200 OK\r\n\r\n10.0.0.1\n10.0.0.2:7\n" if found else b"HTTP/1.0 404 No\r\n\r\n")
        self.transport.loseConnection()

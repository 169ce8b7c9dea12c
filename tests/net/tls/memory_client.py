"""A TLS client of the standard library, without a socket."""

import contextlib
import ssl


class Client:
    """Keeps its records in memory, so that a test can split or damage them."""

    def __init__(self) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing)

    def step(self) -> bytes:
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.do_handshake()
        return self.outgoing.read()

    def encrypt(self, data: bytes) -> bytes:
        self.tls.write(data)
        return self.outgoing.read()

    def records(self) -> list[bytes]:
        """The plaintext of each received record; an empty one for close_notify."""
        records: list[bytes] = []
        with contextlib.suppress(ssl.SSLWantReadError):
            while b"" not in records:
                records.append(self.tls.read(1 << 16))
        return records

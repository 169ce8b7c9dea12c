"""The first message of TLS."""

from contextlib import suppress

from OpenSSL import SSL


def client_hello(server_name=b""):
    """Return a real hello of a client, as one record."""
    connection = SSL.Connection(SSL.Context(SSL.TLS_METHOD), None)
    connection.set_connect_state()
    if server_name:
        connection.set_tlsext_host_name(server_name)
    with suppress(SSL.WantReadError):
        connection.do_handshake()
    return connection.bio_read(1 << 16)


def is_at_most_hello(data):
    """Return whether data is empty, or one record with a client's hello and nothing else."""
    return not data or (data[:2] == b"\x16\x03" and data[5] == 1 and len(data) == 5 + int.from_bytes(data[3:5]))

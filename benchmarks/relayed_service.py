"""A native service for L{benchmarks.relayed}. It responds to each number of eight bytes with so many bytes."""

import socket
import ssl
import sys
import threading
from contextlib import suppress

PORT = 7000
BLOCK = memoryview(bytes(1 << 18))


def context_for(files: str, protocol: int) -> ssl.SSLContext:
    """Return mutual TLS of the mesh. @param files: the path of the leaf with its key; the roots end with C{.roots}."""
    context = ssl.SSLContext(protocol)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(files)
    context.load_verify_locations(f"{files}.roots")
    return context


def respond(accepted: socket.socket, context: ssl.SSLContext) -> None:
    """Serve one connection."""
    with suppress(OSError), accepted:
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with context.wrap_socket(accepted, server_side=True) as connection:
            while left := int.from_bytes(connection.recv(8)):
                while left:
                    left -= connection.send(BLOCK[:left])


def main(host: str, files: str) -> None:
    context = context_for(files, ssl.PROTOCOL_TLS_SERVER)
    with socket.create_server((host, PORT), backlog=1024) as listener:
        print("ready", flush=True)
        while True:
            threading.Thread(target=respond, args=(listener.accept()[0], context), daemon=True).start()


if __name__ == "__main__":
    main(*sys.argv[1:])

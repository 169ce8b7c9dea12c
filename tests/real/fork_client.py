"""
A stand-in for C{txconsul} or C{twist} in a shell: C{python -IS fork_client.py SOCKET PROGRAM ARGUMENTS...}.

It lets L{tests.real.forking} run the program with this process's streams, directory, environment, network and host
name. It passes signals on, and ends as the program does. It imports only what is built into Python, to start quickly.
"""

import _signal
import _socket
import marshal
import os
import sys


def request_fork(address: str, arguments: list[str], cwd: str, env: dict[str, str], files: list[int]) -> _socket.socket:
    """
    Ask for a program, and return the connection on which its process ID and then its exit status arrive.

    @param files: descriptors of its three streams, and then of the namespaces that it enters.
    """
    connection = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    connection.connect(address)
    rights = b"".join(file.to_bytes(4, sys.byteorder) for file in files)
    connection.sendmsg([marshal.dumps((arguments, cwd, env))], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
    return connection


def main(address: str, *arguments: str) -> int:
    """Run the program, and return its exit status as a shell would."""
    namespaces = [os.open(f"/proc/self/ns/{kind}", os.O_RDONLY) for kind in ("net", "uts")]
    connection = request_fork(address, list(arguments), os.getcwd(), dict(os.environ), [0, 1, 2, *namespaces])
    pid = int(connection.recv(16))
    for number in (_signal.SIGHUP, _signal.SIGINT, _signal.SIGTERM):
        _signal.signal(number, lambda number, _: os.kill(pid, number))
    status = int(connection.recv(16))
    return status if status >= 0 else 128 - status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

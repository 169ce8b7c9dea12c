"""
Options and limits of sockets.

Source: ip(7), ipv6(7), tcp(7) and unix(7) of Linux; ip(4), tcp(4) and unix(4) of macOS; RFC 3542, section 6.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import struct
import sys
from contextlib import suppress
from math import inf

from txconsul.system import IS_LINUX

#: The longest path of a Unix socket.
UNIX_PATH_BYTES_MAX = 107 if IS_LINUX else 103
#: A datagram of this size can be sent to a Unix socket. macOS has it in C{net.local.dgram.maxdgram}.
UNIX_DATAGRAM_BYTES_MAX = 65535 if IS_LINUX else 2048
#: The flag of C{send} against SIGPIPE, which Python ignores unless an application changes that.
NO_SIGPIPE: int = getattr(socket, "MSG_NOSIGNAL", 0)
#: Room for the ancillary data of a datagram.
ANCILLARY_BYTES = 64

Ancillary = list[tuple[int, int, bytes]]
#: Host and port; for IPv6 also the flow label and the number of an interface.
SocketAddress = tuple[str, int] | tuple[str, int, int, int]

_IPV6_PKTINFO: int | None = getattr(socket, "IPV6_PKTINFO", None)
#: What an IPv6 socket puts before an IPv4 address.
_MAPPED_PREFIX = bytes(10) + b"\xff\xff"
#: A buffer for the largest datagram.
_BUFFER_BYTES_MIN = 1 << 16
_TCP_QUICKACK: int | None = getattr(socket, "TCP_QUICKACK", None)
#: A Python that was built with old headers of Linux has no name for it.
_TCP_NOTSENT_LOWAT: int | None = 25 if IS_LINUX else getattr(socket, "TCP_NOTSENT_LOWAT", None)
#: Of Linux's C{tcp_info}: C{tcpi_snd_mss}, and the milliseconds C{tcpi_last_data_sent} and C{tcpi_last_ack_recv}.
_TCP_PROGRESS = struct.Struct("=16xI24xI8xI")


def set_keepalive(tcp_socket: socket.socket, seconds: int, probes: int) -> None:
    """Set the seconds before and between keepalive probes, and their number, as far as the system has the options."""
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"
    for name, value in ((idle, seconds), ("TCP_KEEPINTVL", seconds), ("TCP_KEEPCNT", probes)):
        if hasattr(socket, name):
            tcp_socket.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def acknowledge_now(connected: socket.socket) -> None:
    """Acknowledge the received bytes without the usual delay, if the system can."""
    if _TCP_QUICKACK is not None:
        with suppress(OSError):  # it is a unix socket, or closed
            connected.setsockopt(socket.IPPROTO_TCP, _TCP_QUICKACK, 1)


def limit_unsent_bytes(connected: socket.socket, size: int) -> None:
    """Limit the bytes in the send buffer that are not on their way yet, if the system can."""
    if _TCP_NOTSENT_LOWAT is not None:
        with suppress(OSError):  # it is a unix socket, or closed
            connected.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, size)


def seconds_without_progress(connected: socket.socket) -> float:
    """Return for how long the kernel has sent no data or received no acknowledgement; infinite if it does not say."""
    if sys.platform == "linux" and IS_LINUX:
        with suppress(OSError, struct.error):  # it is a unix socket, or closed
            info = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_PROGRESS.size)
            segment_bytes, *milliseconds = _TCP_PROGRESS.unpack(info)
            if segment_bytes:  # a sandbox may leave the fields empty
                return float(max(milliseconds)) / 1000
    return inf


def unacknowledged_bytes(connected: socket.socket) -> int:
    """Return how many written bytes the peer of a TCP socket has not acknowledged; 0 if the system does not say."""
    if sys.platform == "linux" and IS_LINUX and connected.family != socket.AF_UNIX:
        import fcntl
        import termios

        with suppress(OSError, ValueError):  # it is closed
            return int.from_bytes(fcntl.ioctl(connected, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0


def has_input(descriptor: int) -> bool:
    """Return whether a socket has data, or its end, to be read now."""
    return _is_ready(descriptor, to_write=False)


def is_send_buffer_full(descriptor: int) -> bool:
    """Return whether a write to a socket would have to wait."""
    return not _is_ready(descriptor, to_write=True)


def _is_ready(descriptor: int, *, to_write: bool) -> bool:
    if not hasattr(select, "poll"):  # Windows lacks it; elsewhere select() refuses high descriptors
        return any(select.select([] if to_write else [descriptor], [descriptor] if to_write else [], [], 0))
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT if to_write else select.POLLIN)
    return bool(poll.poll(0))


def may_be_listening(stream_socket: socket.socket) -> bool:
    """Return False if a socket does not listen. macOS does not say whether it does."""
    try:
        return bool(stream_socket.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))
    except OSError as error:
        return error.errno == errno.ENOPROTOOPT


def bind_unix(unix_socket: socket.socket, path: str) -> None:
    """Bind a Unix socket. @raise OSError: also for a path that is too long, with the limit."""
    if len(os.fsencode(path)) > UNIX_PATH_BYTES_MAX:
        raise OSError(errno.ENAMETOOLONG, f"the path of a Unix socket may have at most {UNIX_PATH_BYTES_MAX} bytes")
    unix_socket.bind(path)


def set_datagram_buffers(udp_socket: socket.socket, receive_bytes: int) -> None:
    """
    Ask for a receive buffer of up to so many bytes, and allow datagrams of any size.

    Linux reduces a size that is too large, while macOS refuses it. And macOS sends no datagram that is larger than the
    send buffer, which has 9216 bytes by default.
    """
    while receive_bytes >= _BUFFER_BYTES_MIN:
        with suppress(OSError):
            udp_socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
            break
        receive_bytes //= 2
    if not IS_LINUX and udp_socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) < _BUFFER_BYTES_MIN:
        udp_socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES_MIN)


def receive_destinations(udp_socket: socket.socket) -> None:
    """Ask for the destination address of each datagram, as ancillary data for L{response_source}."""
    if udp_socket.family != socket.AF_INET6:
        udp_socket.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
    elif (option := getattr(socket, "IPV6_RECVPKTINFO", None)) is not None:
        udp_socket.setsockopt(socket.IPPROTO_IPV6, option, 1)


def response_source(received: Ancillary) -> Ancillary:
    """Return the ancillary data that makes a response come from the address to which its request was sent."""
    for level, kind, info in received:
        if (level, kind) == (socket.IPPROTO_IP, socket.IP_PKTINFO):  # interface, local address, destination address
            return _ipv4_source(info[4:8] if IS_LINUX else info[8:12])  # only Linux fills in the local address
        if (level, kind) == (socket.IPPROTO_IPV6, _IPV6_PKTINFO):  # address, interface
            if not IS_LINUX and info.startswith(_MAPPED_PREFIX):  # IPv4 sends it, and knows only its own options
                return _ipv4_source(info[12:16])
            is_link_local = info[:2] == b"\xfe\x80"  # link-local: it needs the interface
            return [(level, kind, info if is_link_local else info[:16] + bytes(4))]
    return []


def _ipv4_source(address: bytes) -> Ancillary:
    return [(socket.IPPROTO_IP, socket.IP_PKTINFO, bytes(4) + address + bytes(4))]


def send_from(udp_socket: socket.socket, data: bytes, source: Ancillary, destination: SocketAddress) -> None:
    """Send a datagram from the address of L{response_source}. If the system refuses that, it chooses the address."""
    try:
        udp_socket.sendmsg([data], source, 0, destination)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.EADDRNOTAVAIL, errno.ENOPROTOOPT):
            raise
        udp_socket.sendto(data, destination)

"""A link between two network namespaces that delays packets, and can drop them without a reset or an ICMP error."""

from __future__ import annotations

import fcntl
import os
import select
import socket
import struct
import threading
import time
from collections import Counter, deque
from collections.abc import Mapping

from tests.real.namespaces.network import Namespace
from tests.real.namespaces.sockets import open_in

_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


def _open_device() -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", b"wan", _IFF_TUN | _IFF_NO_PI))
    return device


class SlowLink:
    """
    A thread that relays IPv4 packets between a tun device in each namespace, so the kernel needs no netem.

    @ivar is_silent: whether all packets are dropped.
    @ivar silent_host: an address whose packets are dropped, in both directions.
    @ivar packets: how many were sent to each address.
    """

    def __init__(self, routes: Mapping[Namespace, str], round_trip: float) -> None:
        """@param routes: for each of the two namespaces, the network that it reaches through the link."""
        self.is_silent = False
        self.silent_host = ""
        self.packets: Counter[str] = Counter()
        self._delay = round_trip / 2
        self._is_closed = False
        one, other = (open_in(namespace, _open_device) for namespace in routes)
        self._other_end = {one: other, other: one}
        for namespace, network in routes.items():
            namespace.run(f"ip link set wan up; ip route add {network} dev wan")
        self._thread = threading.Thread(target=self._relay, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Remove the devices."""
        self._is_closed = True
        self._thread.join()
        for device in self._other_end:
            os.close(device)

    def _relay(self) -> None:
        waiting: deque[tuple[float, int, bytes]] = deque()
        while not self._is_closed:
            pause = max(0.0, waiting[0][0] - time.monotonic()) if waiting else 0.1
            for device in select.select(list(self._other_end), [], [], pause)[0]:
                packet = os.read(device, 1 << 16)
                if packet[0] >> 4 != 4:
                    continue
                source, destination = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
                self.packets[destination] += 1
                if not self.is_silent and self.silent_host not in (source, destination):
                    waiting.append((time.monotonic() + self._delay, self._other_end[device], packet))
            while waiting and waiting[0][0] <= time.monotonic():
                os.write(*waiting.popleft()[1:])

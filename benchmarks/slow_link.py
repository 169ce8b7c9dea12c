"""A link between two network namespaces with a delay and a rate. It drops packets without a reset or an ICMP error."""

import fcntl
import heapq
import math
import os
import select
import socket
import struct
import threading
import time
from collections import Counter
from collections.abc import Mapping
from itertools import count

from tests.real.namespaces.network import Namespace
from tests.real.namespaces.sockets import open_in

_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
_TCP, _SYN = 6, 2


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
    @ivar carried: the bytes that were delivered to each address.
    @ivar mbit: the rate of each direction.
    @ivar queue: a packet is dropped if it would wait for more seconds.
    """

    def __init__(self, routes: Mapping[Namespace, str], round_trip: float) -> None:
        """@param routes: for each of the two namespaces, the network that it reaches through the link."""
        self.is_silent = False
        self.silent_host = ""
        self.packets: Counter[str] = Counter()
        self.carried: Counter[str] = Counter()
        self.round_trip, self.mbit, self.queue = round_trip, math.inf, 0.1
        #: The TCP connections that the firewall has seen begin, by their two ends.
        self._connections: set[frozenset[bytes]] = set()
        self._is_closed = False
        one, other = (open_in(namespace, _open_device) for namespace in routes)
        self._other_end = {one: other, other: one}
        for namespace, network in routes.items():
            namespace.run(f"ip link set wan up txqueuelen 10000; ip route add {network} dev wan congctl cubic")
        self._thread = threading.Thread(target=self._relay, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Remove the devices."""
        self._is_closed = True
        self._thread.join()
        for device in self._other_end:
            os.close(device)

    def forget_connections(self) -> None:
        """Drop all further packets of the open TCP connections, as a firewall does that has lost its state."""
        self._connections = set()

    def _is_forgotten(self, packet: bytes) -> bool:
        if packet[9] != _TCP:
            return False
        ends = frozenset((packet[12:16] + packet[20:22], packet[16:20] + packet[22:24]))
        if packet[33] & _SYN:
            self._connections.add(ends)
        return ends not in self._connections

    def _relay(self) -> None:
        waiting: list[tuple[float, int, int, bytes]] = []
        free_at, numbers = dict.fromkeys(self._other_end, 0.0), count()
        while not self._is_closed:
            pause = max(0.0, waiting[0][0] - time.monotonic()) if waiting else 0.1
            for device in select.select(list(self._other_end), [], [], pause)[0]:
                packet, now = os.read(device, 1 << 16), time.monotonic()
                if packet[0] >> 4 != 4:
                    continue
                source, destination = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
                self.packets[destination] += 1
                is_cut = self.is_silent or self.silent_host in (source, destination)
                if is_cut or self._is_forgotten(packet) or free_at[device] > now + self.queue:
                    continue
                self.carried[destination] += len(packet)
                free_at[device] = max(free_at[device], now) + len(packet) / (self.mbit * 125_000)
                due = free_at[device] + self.round_trip / 2
                heapq.heappush(waiting, (due, next(numbers), self._other_end[device], packet))
            while waiting and waiting[0][0] <= time.monotonic():
                os.write(*heapq.heappop(waiting)[2:])

"""What txconsul expects of a network. Time limits on connections between agents follow from these numbers."""

from __future__ import annotations

#: Bytes a second that one connection must carry: 200 kbit/s, about what hashicorp/raft and yamux expect.
SLOWEST_RATE = 25_000
#: Seconds between two pings on a connection that only waits. Consul's gRPC servers allow no more.
IDLE_PING_SECONDS = 15.0
#: Seconds without data after a request, after which a ping is sent.
QUIET_SECONDS = 1.0
#: Seconds without any data after a ping, after which a connection is given up for another one.
LOST_SECONDS = 5.0

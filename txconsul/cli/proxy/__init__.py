"""
The built-in proxy of the service mesh, for programs without support for the mesh.

Incoming connections use mutual TLS. They are checked against the intentions and forwarded to the program as plain TCP.
For outgoing connections, the program connects to a local port, and the proxy forwards them to a healthy instance of the
upstream service.

With C{telemetry} in its C{config}, the proxy sends C{runtime.*} and these metrics. Their names begin with
C{consul.proxy.SERVICE}. A change of that block needs a restart.

  - C{inbound.conns}, C{inbound.rx_bytes} and C{inbound.tx_bytes}, with the label C{dst}.
  - C{upstream.conns}, C{upstream.rx_bytes} and C{upstream.tx_bytes}, with the labels C{src}, C{dst_type} and C{dst}.

Source: Consul's documentation of its built-in proxy.
"""

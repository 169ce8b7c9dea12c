"""
Keeps a proxy's traffic away from its own admin interface, which shows its configuration and can stop it.

The owner of a service chooses the address to which a gateway or sidecar connects. Envoy cannot refuse an address when
it connects, so such addresses are left out of its clusters. Those with the mesh's TLS need no rule, because the admin
interface has no certificate. The agent learns the interface's address from the metadata of the bootstrap configuration.

The rule covers the instances and destinations behind a terminating or mesh gateway, and a sidecar's service and exposed
paths. What is left out depends on C{-admin-bind}:

  - For an IP address: at its port, this address in any spelling, C{0.0.0.0}, C{::} and all host names.
  - For C{0.0.0.0} or C{::}: everything at its port.
  - For C{unix:///PATH}: sockets with the same file name.
"""

from __future__ import annotations

from posixpath import basename, normpath
from typing import NamedTuple

from txconsul.language.host_port import join_address, split_address
from txconsul.language.ip_addresses import parse_ip, unmapped

#: The key in the metadata of Envoy's C{Node}. Its value has the form of C{-admin-bind}.
METADATA_KEY = "admin_address"
DEFAULT_PORT = 19000
_UNIX = "unix://"


class AdminAddress(NamedTuple):
    """
    Where Envoy's admin interface listens.

    @ivar host: an IP address, or C{localhost} for any loopback address. Without a port, it is the path of a socket.
    """

    host: str
    port: int | None = None

    def __str__(self) -> str:
        return _UNIX + self.host if self.port is None else join_address(self.host, self.port)

    def refusal(self, host: str, port: int | None) -> str:
        """Return why the proxy must not connect to an address, or to a socket without a port; empty if it may."""
        if port != self.port or not self._may_be(host):
            return ""
        repair = f"start Envoy with another {'file name' if port is None else 'port'} in -admin-bind"
        return f"{AdminAddress(host, port)} may lead to Envoy's admin interface at {self}. If it does not, {repair}"

    def _may_be(self, host: str) -> bool:
        if self.port is None:  # a directory has many paths, such as /run and /var/run
            return basename(normpath(host)) == basename(normpath(self.host))
        target, own = parse_ip(host), parse_ip(self.host.partition("%")[0])
        # A host name can get any address at any time, and Envoy may take an address with a zone for a name.
        if target is None or "%" in host or unmapped(target).is_unspecified:
            return True
        if own is None:
            return unmapped(target).is_loopback
        return unmapped(own).is_unspecified or unmapped(own) == unmapped(target)


def admin_address(text: str, kind: str) -> AdminAddress | None:
    """
    Return the address that Envoy has named in its metadata; None if it is unknown.

    Consul's command and earlier releases name none. Then a terminating gateway is taken to have the default address.
    Other kinds are not: a sidecar's service may have that port, and only its owner chooses its address.
    """
    if text.startswith(_UNIX):
        return AdminAddress(text.removeprefix(_UNIX))
    try:
        return AdminAddress(*split_address(text))
    except ValueError:
        return AdminAddress("localhost", DEFAULT_PORT) if kind == "terminating-gateway" else None

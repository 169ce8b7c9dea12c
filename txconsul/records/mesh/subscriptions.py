"""
What a Python program in the mesh subscribes to at its agent, and the updates that it gets. Consul has no such records.

docs/internals/client.md describes the stream.
"""

from __future__ import annotations

from typing import Annotated, Any

from txconsul.records.base import OMIT_JSON, Record

#: The kinds of subscriptions. Each config entry has its own kind.
ROOTS, LEAF, INTENTIONS, DEFAULT_POLICY = "roots", "leaf", "intentions", "default-policy"
INSTANCES, CHAIN = "instances", "discovery-chain"
MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS = "mesh", "proxy-defaults", "service-defaults"
ENTRY_KINDS = (MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS)

PATH = "/v1/txconsul/mesh/subscribe"
#: The most subscriptions of one stream. They fit into the limits of a request's body.
SUBSCRIPTIONS_MAX = 630
#: After so many seconds without an update, the agent sends an empty line.
HEARTBEAT_SECONDS = 10.0

#: An instance in an update: service, ID, address, port, node, datacenter and weight.
InstanceRow = tuple[str, str, str, int, str, str, int]
#: Stands for the empty list of instances if the service has a terminating gateway.
ONLY_GATEWAY: Any = {}


class MeshSubscription(Record, frozen=True):
    """
    One thing that a program needs.

    @ivar name: of the service, or of the config entry.
    @ivar proxy_id: for a certificate: that of the built-in proxy that needs it.
    @ivar datacenter: of the instances, or for which a discovery chain is compiled; empty for the agent's.
    @ivar tag, filter, near: select and sort instances, as in C{/v1/health/connect}.
    @ivar with_warnings: whether instances with a warning count as healthy.
    @ivar digest: of the value that the program has. The agent does not send that value again.
    """

    kind: str = ""
    name: Annotated[str, OMIT_JSON] = ""
    proxy_id: Annotated[str, OMIT_JSON] = ""
    datacenter: Annotated[str, OMIT_JSON] = ""
    tag: Annotated[str, OMIT_JSON] = ""
    filter: Annotated[str, OMIT_JSON] = ""
    near: Annotated[str, OMIT_JSON] = ""
    with_warnings: Annotated[bool, OMIT_JSON] = False
    digest: Annotated[str, OMIT_JSON] = ""

    def __str__(self) -> str:
        subject = {
            ROOTS: "the CA's roots",
            LEAF: "the certificate of {}",
            INTENTIONS: "the intentions of {}",
            DEFAULT_POLICY: "the default policy for {}",
            INSTANCES: "the instances of {}",
            CHAIN: "the discovery chain of {}",
        }
        return subject[self.kind].format(self.name) if self.kind in subject else f"the {self.kind} entry {self.name}"


class MeshSubscribeRequest(Record, frozen=True):
    """A request for the present values of some subscriptions, and for each change."""

    subscriptions: tuple[MeshSubscription, ...] = ()
    datacenter: Annotated[str, OMIT_JSON] = ""
    token: Annotated[str, OMIT_JSON] = ""


def missing_read_permission(service: str) -> str:
    """Return what a token needs to see the instances of a service in the mesh."""
    return f"the token needs 'service:read' on \"{service}\" and its proxies, and 'node:read'"

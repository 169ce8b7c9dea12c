"""Names that the tables and their readers derive in the same way."""

from __future__ import annotations

from txconsul.records.catalog.services import NodeService

#: The prefix of index names in Consul's catalog, which has separate indexes for each peer; C{~} is this cluster. Here,
#: the tables of imported data have their own index table with the same names.
PEER = "peer.~:"
#: The type of a check that shows whether a session with a certain name exists.
SESSION_CHECK = "session"
#: The entries of the index table for the CA's roots, and for the trust bundles of cluster peers.
ROOTS, BUNDLES = "connect-ca-roots", "peering-trust-bundles"


def mesh_name(service: NodeService) -> str | None:
    """The service that an instance makes reachable in the mesh; None for an instance outside the mesh."""
    if service.kind == "connect-proxy":
        return service.proxy.destination_service_name
    return service.service if service.connect.native else None


def upstream_names(service: NodeService) -> tuple[str, ...]:
    """The upstreams of a proxy, by their names in lower case."""
    upstreams = service.proxy.upstreams
    if not upstreams or service.kind != "connect-proxy":
        return ()
    names = [
        upstream.destination_name.lower() for upstream in upstreams if upstream.destination_type != "prepared_query"
    ]
    return tuple(dict.fromkeys(names))


def reaches_all(service: NodeService) -> bool:
    """Whether an instance can connect to any service in the mesh, without listing it as an upstream."""
    return service.proxy.mode == "transparent" or service.connect.native

"""A resource of Envoy, encoded once for all streams that send it."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from txconsul.connect.proxies.envoy_protobuf import (
    CLUSTER,
    LISTENER,
    NAMES,
    Message,
    Prebuilt,
    delimited,
    encode,
    encode_message,
    split_fields,
)
from txconsul.connect.proxies.errors import BadSetting

#: The number of the field C{resources} of C{DeltaDiscoveryResponse}.
_RESOURCES_FIELD = 2


class OptionalLog(NamedTuple):
    """
    An access log of an extension, without which a listener may run.

    @ivar title: its name for the doctor.
    @ivar data: the encoded C{AccessLog}.
    """

    title: str
    data: bytes


class Resource(NamedTuple):
    """
    An encoded resource.

    @ivar version: a hash of its content.
    @ivar data: its part of a C{DeltaDiscoveryResponse}; empty if Envoy keeps the version that it has.
    @ivar needs: the names of a cluster's endpoints, or of a listener's routes.
    @ivar authorizes: whether it is a listener that applies intentions, or has their rules.
    @ivar members: the clusters of an aggregate cluster.
    @ivar is_restricted: whether it is a listener whose traffic an extension can refuse.
    @ivar healthy_behind: the healthy instances behind a cluster's gateways; see
        L{txconsul.features.envoy.resources.connection_renewal}.
    @ivar address: a listener's host and port, with which its generated name ends.
    @ivar optional_logs: those in a listener.
    """

    type_url: str
    name: str
    version: str
    data: bytes
    needs: tuple[str, ...]
    authorizes: bool
    members: tuple[str, ...] = ()
    is_restricted: bool = False
    healthy_behind: frozenset[str] | None = None
    address: str = ""
    optional_logs: tuple[OptionalLog, ...] = ()

    def with_content(self, content: bytes) -> Resource:
        """Return the same resource with another encoded message."""
        other = _wrap(self.type_url, self.name, content, self.needs, authorizes=self.authorizes)
        return self._replace(version=other.version, data=other.data)


#: By type and name.
Resources = Mapping[str, Mapping[str, Resource]]


def kept_resource(type_url: str, name: str) -> Resource:
    """Return a resource that stays as Envoy has it: it is neither sent nor removed."""
    return Resource(type_url, name, "", b"", (), False)


def require_resource_name(name: str) -> None:
    """Raise L{BadSetting} for a name that Envoy would take for all resources of the type, or for a URL."""
    if name == "*" or name.startswith("xdstp:"):
        raise BadSetting(f"{name} cannot be the name of a resource")


def encode_resource(type_url: str, message: Message, *, authorizes: bool = False) -> Resource:
    """Encode a resource. Raises as L{encode} does."""
    name = message["name"] if "name" in message else message["cluster_name"]
    require_resource_name(name)
    content = encode(NAMES[type_url], message)
    resource = _wrap(type_url, name, content, (*_needs(type_url, message),), authorizes=authorizes)
    if type_url == LISTENER and (socket := (message.get("address") or {}).get("socket_address")):
        return resource._replace(address=f"{socket.get('address')}:{socket.get('port_value')}")
    members = ((message.get("cluster_type") or {}).get("typed_config") or {}).get("clusters")
    return resource._replace(members=(*members,)) if members else resource


def _wrap(type_url: str, name: str, content: bytes, needs: tuple[str, ...], *, authorizes: bool) -> Resource:
    """Make a resource of an encoded message."""
    version = hashlib.blake2b(content, digest_size=8).hexdigest()
    data = encode_message("Resource", version=version, resource=Prebuilt({"@type": type_url}, content), name=name)
    return Resource(type_url, name, version, delimited(_RESOURCES_FIELD, data), needs, authorizes)


def resource_content(resource: Resource) -> bytes:
    """The encoded message in a resource."""
    data = resource.data
    for wanted in (_RESOURCES_FIELD, 2, 2):  # then Resource.resource, and Any.value
        data = next(value for number, value, _ in split_fields(data) if number == wanted)
    return data


def _needs(type_url: str, message: Message) -> Iterator[str]:
    if type_url == CLUSTER and message.get("eds_cluster_config") is not None:
        yield message["eds_cluster_config"].get("service_name") or message["name"]
    elif type_url == LISTENER:
        for chain in (*(message.get("filter_chains") or ()), message.get("default_filter_chain") or {}):
            for network_filter in chain.get("filters") or ():
                if rds := (network_filter.get("typed_config") or {}).get("rds"):
                    yield rds["route_config_name"]

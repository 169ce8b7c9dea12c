"""
Requests about the catalog and health.

C{peer_name} selects the data imported from a peer. C{source} sorts the results by distance.

Source: Consul's types DCSpecificRequest, NodeSpecificRequest, ServiceSpecificRequest and ChecksInStateRequest.
"""

from __future__ import annotations

from txconsul.records.query import NOWHERE, QuerySource, ReadRequest


class DCSpecificRequest(ReadRequest, frozen=True):
    """
    A request to a datacenter; the base of those with further parameters.

    @ivar node_meta_filters: only nodes with all of these in their metadata.
    """

    node_meta_filters: dict[str, str] | None = None
    peer_name: str = ""
    source: QuerySource = NOWHERE


class MembersRequest(ReadRequest, frozen=True):
    """
    List the members of a gossip pool on an agent.

    @ivar datacenter: empty if the request is for the receiving agent.
    @ivar wan: the WAN pool instead of the LAN pool.
    """

    wan: bool = False


class MonitorRequest(ReadRequest, frozen=True):
    """
    Stream the log of an agent.

    @ivar datacenter: always empty, because the request is for the receiving agent.
    @ivar level: the lowest log level.
    @ivar json: as JSON objects instead of text.
    """

    level: str = ""
    json: bool = False


class ProfileRequest(ReadRequest, frozen=True):
    """
    Profile the process of an agent.

    @ivar datacenter: always empty, because the request is for the receiving agent.
    @ivar name: of the profile; empty for a list of all.
    @ivar seconds: its duration; 0 for the default.
    @ivar as_text: as readable text instead of data for a program.
    """

    name: str = ""
    seconds: int = 0
    as_text: bool = False


class NodeSpecificRequest(ReadRequest, frozen=True):
    """
    Request data about a node.

    @ivar merge_central_config: whether to merge config entries into proxies and gateways.
    """

    node: str = ""
    merge_central_config: bool = False
    peer_name: str = ""


class ServiceSpecificRequest(DCSpecificRequest, frozen=True):
    """
    Request data about a service.

    @ivar service_tags: only instances with all of these tags.
    @ivar must_be_passing: only instances with all checks passing; C{exclude_critical}: only those without a critical
        check.
    @ivar service_address: for the catalog: return the instances with this address instead of those with one name.
    @ivar connect: the instances through which the service is reachable in the mesh: its proxies, or itself.
    @ivar ingress: the ingress gateways for the service; its API gateways if C{service_kind} is C{api-gateway}.
    @ivar merge_central_config: whether to merge config entries into proxies and gateways.
    @ivar service_kind: of the service, if it matters.
    @ivar intention_policy: for the topology. Not sent: the server sets it from its C{default_intention_policy}.
    """

    service_name: str = ""
    service_tags: tuple[str, ...] = ()
    must_be_passing: bool = False
    exclude_critical: bool = False
    service_address: str = ""
    connect: bool = False
    ingress: bool = False
    merge_central_config: bool = False
    service_kind: str = ""
    intention_policy: str = ""


class ChecksInStateRequest(DCSpecificRequest, frozen=True):
    """
    Find checks by their status.

    @ivar state: C{any}, C{passing}, C{warning} or C{critical}.
    """

    state: str = ""

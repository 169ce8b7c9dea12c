"""
Requests for the upstreams of transparent proxies.

Source: Consul's types ServiceSpecificRequest and PartitionSpecificRequest.
"""

from __future__ import annotations

from txconsul.records.query import ReadRequest


class IntentionUpstreamsRequest(ReadRequest, frozen=True):
    """
    Find what a service may connect to.

    @ivar default_allow: whether it may if no intention matches. Not sent: the server sets it from its configuration.
    """

    service_name: str = ""
    default_allow: bool = False


class PartitionSpecificRequest(ReadRequest, frozen=True):
    """A request to a datacenter without further parameters."""

"""The result of a check that an agent reports with its own token. Consul has no such record."""

from __future__ import annotations

from txconsul.records.query import WriteRequest

#: The replies: the result is stored; the catalog has no such check; another write has changed the check first.
WRITTEN, NO_SUCH_CHECK, OUTDATED = "written", "no such check", "outdated"


class CheckStatusRequest(WriteRequest, frozen=True):
    """
    A new status and output for a check that the catalog has.

    @ivar service_id: with the name, address and port, the instance that was checked; empty for a check of the node.
    """

    check_id: str = ""
    node: str = ""
    output: str = ""
    service_address: str = ""
    service_id: str = ""
    service_name: str = ""
    service_port: int = 0
    status: str = ""

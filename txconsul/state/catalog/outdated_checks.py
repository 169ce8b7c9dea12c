"""
Checks that have a former name or former tags of their service.

A check gets both whenever it is written. Writing the service does not change it, in Consul either, and all servers must
apply a command alike. So the leader writes such checks again.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from txconsul.records.health import CRITICAL, HealthCheck
from txconsul.records.txn import TxnCheckOp, TxnOp, TxnRequest

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Tables


def needs_update(tables: Tables, check: HealthCheck) -> bool:
    """Return whether a check is outdated, and can be written again without another effect."""
    node = check.node.lower()
    service = tables.services.rows.get((node, check.service_id.lower())) if check.service_id else None
    if service is None or (check.service_name, check.service_tags or ()) == (service.service, service.tags or ()):
        return False
    # A critical check of the type session can have sessions, which a write would end.
    return check.status != CRITICAL or (node, check.check_id.lower()) not in tables.sessions_by_check


def update_request(checks: Iterable[HealthCheck]) -> TxnRequest:
    """Return the transaction that writes stored checks again. It fails if one was changed or deleted meanwhile."""
    return TxnRequest(ops=tuple([TxnOp(check=TxnCheckOp(verb="cas", check=check)) for check in checks]))

"""The limits of registrations by the API. Stored and configured ones have none, so that they always load."""

from __future__ import annotations

from txconsul.agent.local.local_state import LocalState
from txconsul.configuration.definitions.plan import ServicePlan
from txconsul.errors import BadRequest

#: An ID must fit into the path of its deregistration, where escapes can make it three times as long.
ID_BYTES_MAX = 16 << 10
#: What the checks of a service repeat of it, in the catalog and in responses. With the 8 MiB of the largest body,
#: this is the most that servers accept in one request.
REPEATED_BYTES_MAX = 24 << 20


def refuse_long_id(kind: str, id: str) -> None:
    """Raise L{BadRequest} if the ID of a new service or check is too long."""
    if (size := len(id.encode("utf-8", "replace"))) > ID_BYTES_MAX:
        raise BadRequest(f"The ID of the {kind} has {size} bytes, and may have {ID_BYTES_MAX}")


def refuse_oversized(plan: ServicePlan, local: LocalState) -> None:
    """Raise L{BadRequest} if a service could not be deregistered, or its checks would not reach the catalog."""
    service = plan.service
    if local.service(service.id) is None:
        refuse_long_id("service", service.id)
    # By default, a check's own ID and name contain those of its service.
    repeated = " ".join((*(service.tags or ()), *(service.id, service.service) * 2))
    if (size := len(plan.checks) * len(repeated.encode("utf-8", "replace"))) > REPEATED_BYTES_MAX:
        raise BadRequest(
            f"The service is too large: its {len(plan.checks)} checks repeat its tags, name and ID, which gives {size}"
            f" bytes. The limit is {REPEATED_BYTES_MAX}"
        )

"""The doctor's words for mesh calls that an agent cannot pass to or from a datacenter that only dials out."""

from __future__ import annotations

from txconsul.records.operator.entrances import LOCAL_PORTS, NO_FILES, NO_ROUTE

#: What fails, and what to do if the servers do not connect a local port to its instance.
RELAYED_CALLS = (
    "Relayed mesh calls",
    "Check the link to the datacenter that the error names, and that the instance runs there with a certificate of "
    "the mesh. The log of the agent has the reason that the servers give.",
)

#: For the kinds of failures in which callers get no local port for an instance: the cause, and what to do.
LEFT_OUT = {
    f"{LOCAL_PORTS}.{NO_FILES}": (
        "callers get no local port for some instances",
        "Raise the agent's limit of open files and restart it, if the error names that. Otherwise call a subset of "
        "the service, or move some callers to another agent.",
    ),
    f"{LOCAL_PORTS}.{NO_ROUTE}": (
        "some instances cannot be relayed, so callers do not get them",
        "Only servers relay, and only to the TCP port of a sidecar, a native service or a terminating gateway. Give "
        "the service one of these, or start the servers of the caller's datacenter.",
    ),
}

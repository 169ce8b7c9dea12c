"""Who calls whom in the mesh, and whom a change of intentions would cut off. Consul has no such methods."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.mesh.intentions import allows_by_default
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, server
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.records.mesh.call_constants import CALLS_MAX, WATCHED_MAX
from txconsul.records.mesh.calls import (
    CallReceipt,
    CallRehearsal,
    CallReport,
    ObservedCalls,
    ObservedCallsRequest,
    ProgramCallsRequest,
)
from txconsul.records.mesh.intentions import ANY

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@server("Agent.ProgramCalls", ProgramCallsRequest, Rule.AGENT)
def program_calls(server: DoorContext, request: ProgramCallsRequest, authorizer: Authorizer) -> bool:
    """Take the report of a program, and return True; False if its instance is not registered at this agent."""
    authorizer.require("write", "service", request.service)
    if not request.service or len(request.calls or ()) > CALLS_MAX:
        raise BadRequest(f"A report of calls needs a Service, and has at most {CALLS_MAX} Calls")
    return server.agent.program_reported(request)


@server("Intention.ReportCalls", CallReport, Rule.WRITE, reply=CallReceipt)
async def report_calls(server: ServerContext, request: CallReport, authorizer: Authorizer) -> CallReceipt:
    """Take an agent's report. It counts only for the instances that the catalog has on that node."""
    authorizer.require("write", "node", request.node)
    if len(request.calls or ()) > CALLS_MAX or len(request.watched or ()) > WATCHED_MAX:
        raise BadRequest(f"A report of calls has at most {CALLS_MAX} calls and {WATCHED_MAX} instances")
    return await server.calls.take(request)


@server(
    "Intention.ObservedCalls", ObservedCallsRequest, Rule.WRITE, reply=ObservedCalls, changes=False, needs_lease=True
)
async def observed_calls(server: ServerContext, request: ObservedCallsRequest, authorizer: Authorizer) -> ObservedCalls:
    """Return one page of calls. As for an intention, the token must be able to read the source or the destination."""
    may_read_source = request.source and authorizer.may("read", "intention", request.source)
    if request.destination not in ("", ANY) and not may_read_source:
        authorizer.require("read", "intention", request.destination)
    if request.rehearsal is not None:
        await server.slices.run(_validate(request.rehearsal))
    return await server.calls.page(request, authorizer, allows_by_default(server, authorizer))


def _validate(rehearsal: CallRehearsal) -> Steps[None]:
    """
    Validate a rehearsed change.

    @raise BadRequest: the change is empty, or could not be written.
    """
    if rehearsal.default_policy not in ("", "allow", "deny") or not (rehearsal.default_policy or rehearsal.entries):
        raise BadRequest("A rehearsal needs Entries, or the DefaultPolicy allow or deny")
    for entry in rehearsal.entries or ():
        yield
        if not (entry and entry.name) or entry.kind not in ("", entry.KIND):
            raise BadRequest("A rehearsal needs Entries of the kind service-intentions, each with a Name")
        if entry.sources:
            # Sources that were written by ID have metadata of their own, which decides nothing.
            sources = tuple([replace(source, legacy_meta=None) for source in entry.sources if source])
            try:
                yield from replace(entry, sources=sources).normalize().validate_in_steps()
            except InvalidRequest as error:
                raise BadRequest(f"A rehearsal needs valid Entries: {error}") from None

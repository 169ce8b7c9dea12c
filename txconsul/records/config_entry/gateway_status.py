"""
The status of gateways and routes, which the leader writes to their field C{status}.

Users cannot change it: a written entry keeps its previous status (L{txconsul.state.mesh.config_entries}).

Source: Consul's types Status, Condition and ResourceReference.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import TIME, Record


class ResourceReference(Record, frozen=True):
    """A reference to another entry, or to its part C{section_name}."""

    kind: str = ""
    name: str = ""
    section_name: str = ""


class Condition(Record, frozen=True):
    """
    A condition and whether it is true.

    @ivar type: the name of the condition; C{status} is C{True}, C{False} or C{Unknown}, C{reason} a short reason.
    @ivar resource: the other entry concerned.
    """

    last_transition_time: Annotated[bytes | None, TIME] = None
    message: str = ""
    reason: str = ""
    resource: ResourceReference | None = None
    status: str = ""
    type: str = ""


class Status(Record, frozen=True):
    """All conditions of an entry."""

    conditions: tuple[Condition, ...] | None = None

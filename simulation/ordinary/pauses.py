"""A step in which an agent does not run for a moment."""

from twisted.internet.defer import Deferred

from simulation.ordinary.operator import OrdinaryOperator
from simulation.ordinary.site import OrdinaryDatacenter


def pause_client(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Suspend a client agent once while its doctor measures. That is no lack of CPU time."""
    site, client = operator.site, dc.clients[0]
    asking = Deferred.fromCoroutine(site.request(dc, client, "GET", "/v1/txconsul/diagnosis", seconds=30.0))
    site.advance(operator.rng.uniform(0.05, 0.2))
    client.pause(operator.rng.uniform(0.5, 2.0))
    diagnosis = site.memory.result(asking)
    text = diagnosis if isinstance(diagnosis, str) else diagnosis.text
    site.require("idle_agents_are_not_overloaded", "lack-of-cpu" not in text, f"{client} is said to lack CPU time")

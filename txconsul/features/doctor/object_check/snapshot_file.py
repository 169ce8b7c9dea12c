"""Checks the objects of a snapshot in a command, without an agent."""

from __future__ import annotations

import os
import time
from random import Random
from typing import BinaryIO

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure

from txconsul.basics.steps import finish
from txconsul.configuration import AgentConfiguration
from txconsul.features.doctor.object_check.check import Progress, find_problems
from txconsul.features.doctor.object_check.kinds import CheckContext, Problems
from txconsul.leader.repairs import apply_repairs
from txconsul.net.memory import Wire
from txconsul.providers.auth_methods import AuthMethods
from txconsul.providers.ca_providers import CAPlugins
from txconsul.records.catalog.services import SERVERS_SERVICE
from txconsul.state.snapshot_restore import load
from txconsul.state.store import Store
from txconsul.storage.disk_thread import Inline


def load_state(state: BinaryIO, progress: Progress) -> Store:
    """
    Return the state of a snapshot as a leader has it after a restore.

    @raise Corrupt: a server would refuse the snapshot.
    """
    store = Store()
    for fraction_loaded in load(store, state):
        progress("", round(100 * fraction_loaded), 100)
    finish(apply_repairs(store))  # what it cannot repair is found with the objects
    return store


def problems_of_state(store: Store, configuration: AgentConfiguration | None, progress: Progress) -> Problems:
    """
    Build the objects of a state. Their network is in memory and has no other host, so not even a plugin reaches one.

    @param configuration: that of an agent, if it is known.
    """
    network, worker = Wire(Clock(), Random(0)).host("check", "127.0.0.1"), Inline()
    servers = store.catalog.service_nodes(SERVERS_SERVICE)[1]
    datacenter = min({server.datacenter.lower() for server in servers} - {""}, default="dc1")
    context = CheckContext(
        store=store,
        datacenter=datacenter,
        is_primary=_is_primary(configuration, datacenter),
        default_allow=configuration is not None and configuration.acl.default_policy == "allow",
        intention_policy=configuration.effective_intention_policy if configuration else "",
        auth_methods=AuthMethods(network, time.time, worker),
        ca_plugins=CAPlugins(network, worker, environment=os.environ),
        now=time.time,
        run=lambda steps: maybeDeferred(finish, steps),
    )
    results: list[Problems | Failure] = []
    Deferred.fromCoroutine(find_problems(context, progress=progress)).addBoth(results.append)
    [result] = results  # nothing in this context waits
    if isinstance(result, Failure):
        result.raiseException()
    return result


def _is_primary(configuration: AgentConfiguration | None, datacenter: str) -> bool | None:
    """
    Return whether a datacenter is the primary; None if that is not known. Only the files of its servers tell it,
    because those of client agents need not name the primary.
    """
    if configuration is None or not configuration.server or configuration.datacenter != datacenter:
        return None
    return datacenter == configuration.primary_datacenter

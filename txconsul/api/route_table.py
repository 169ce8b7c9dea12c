"""The table of all routes of the HTTP API."""

from __future__ import annotations

from txconsul.api import peering, txn, ui_data
from txconsul.api.acl import disabled, login, objects, queries, tokens
from txconsul.api.agent import control, events, pools, services
from txconsul.api.catalog import coordinates, failing, nodes_and_services, prepared_queries
from txconsul.api.kv import browsing, extensions, keys, sessions
from txconsul.api.kv import events as kv_events
from txconsul.api.mesh import (
    ca,
    config_entries,
    config_validation,
    discovery_chain,
    federation,
    intentions,
    subscriptions,
)
from txconsul.api.operator import (
    cluster,
    doctor,
    feature_gates,
    history,
    keyring,
    replication_sources,
    snapshot,
    timeline,
)
from txconsul.api.secure import agents as secured_agents
from txconsul.api.secure import datacenters, invitations

_ALWAYS = [
    *keys.ROUTES,
    *kv_events.ROUTES,
    *browsing.ROUTES,
    *history.ROUTES,
    *sessions.ROUTES,
    *txn.ROUTES,
    *nodes_and_services.ROUTES,
    *discovery_chain.ROUTES,
    *config_entries.ROUTES,
    *config_validation.ROUTES,
    *ca.ROUTES,
    *coordinates.ROUTES,
    *events.ROUTES,
    *extensions.ROUTES,
    *failing.ROUTES,
    *federation.ROUTES,
    *intentions.ROUTES,
    *subscriptions.ROUTES,
    *invitations.ROUTES,
    *datacenters.ROUTES,
    *secured_agents.ROUTES,
    *control.ROUTES,
    *pools.ROUTES,
    *services.ROUTES,
    *cluster.ROUTES,
    *doctor.ROUTES,
    *timeline.ROUTES,
    *feature_gates.ROUTES,
    *replication_sources.ROUTES,
    *peering.ROUTES,
    *keyring.ROUTES,
    *prepared_queries.ROUTES,
    *snapshot.ROUTES,
    *ui_data.ROUTES,
]

#: The routes of an agent without ACLs, and of one with ACLs.
ROUTES = [*_ALWAYS, *disabled.ROUTES]
ROUTES_WITH_ACL = [*_ALWAYS, *tokens.ROUTES, *queries.ROUTES, *login.ROUTES, *objects.ROUTES]

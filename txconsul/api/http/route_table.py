"""The table of all routes of the HTTP API."""

from __future__ import annotations

from txconsul.api.http import peering, txn, ui_data
from txconsul.api.http.acl import disabled, login, objects, queries, tokens
from txconsul.api.http.agent import control, events, pools, services
from txconsul.api.http.catalog import coordinates, failing, nodes_and_services, prepared_queries
from txconsul.api.http.kv import browsing, extensions, keys, sessions
from txconsul.api.http.kv import events as kv_events
from txconsul.api.http.mesh import (
    ca,
    calls,
    config_entries,
    config_validation,
    discovery_chain,
    federation,
    intentions,
    subscriptions,
)
from txconsul.api.http.operator import (
    cluster,
    doctor,
    feature_gates,
    history,
    keyring,
    replication_sources,
    snapshot,
    timeline,
)
from txconsul.api.http.secure import agents as secured_agents
from txconsul.api.http.secure import datacenters, invitations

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
    *calls.ROUTES,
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

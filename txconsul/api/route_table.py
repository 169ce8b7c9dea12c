"""The table of all routes of the HTTP API."""

from __future__ import annotations

from txconsul.api import peering as routes_peering
from txconsul.api import txn as routes_txn
from txconsul.api import ui_data as routes_ui
from txconsul.api.acl import disabled as routes_without_acl
from txconsul.api.acl import login as routes_acl_login
from txconsul.api.acl import objects as routes_acl_objects
from txconsul.api.acl import queries as routes_acl_queries
from txconsul.api.acl import tokens as routes_acl
from txconsul.api.agent import control as routes_agent
from txconsul.api.agent import events as routes_event
from txconsul.api.agent import pools as routes_agent_pools
from txconsul.api.agent import services as routes_agent_services
from txconsul.api.catalog import coordinates as routes_coordinate
from txconsul.api.catalog import nodes_and_services as routes_catalog_health
from txconsul.api.catalog import prepared_queries as routes_query
from txconsul.api.kv import events as routes_kv_events
from txconsul.api.kv import extensions as routes_kv_extensions
from txconsul.api.kv import keys as routes_kv
from txconsul.api.kv import sessions as routes_session
from txconsul.api.mesh import ca as routes_connect
from txconsul.api.mesh import config_entries as routes_config
from txconsul.api.mesh import discovery_chain as routes_chain
from txconsul.api.mesh import federation as routes_federation
from txconsul.api.mesh import intentions as routes_intentions
from txconsul.api.operator import cluster as routes_operator
from txconsul.api.operator import diagnosis as routes_diagnosis
from txconsul.api.operator import keyring as routes_keyring
from txconsul.api.operator import snapshot as routes_snapshot

_ALWAYS = [
    *routes_kv.ROUTES,
    *routes_kv_events.ROUTES,
    *routes_session.ROUTES,
    *routes_txn.ROUTES,
    *routes_catalog_health.ROUTES,
    *routes_chain.ROUTES,
    *routes_config.ROUTES,
    *routes_connect.ROUTES,
    *routes_coordinate.ROUTES,
    *routes_event.ROUTES,
    *routes_kv_extensions.ROUTES,
    *routes_federation.ROUTES,
    *routes_intentions.ROUTES,
    *routes_agent.ROUTES,
    *routes_agent_pools.ROUTES,
    *routes_agent_services.ROUTES,
    *routes_operator.ROUTES,
    *routes_diagnosis.ROUTES,
    *routes_peering.ROUTES,
    *routes_keyring.ROUTES,
    *routes_query.ROUTES,
    *routes_snapshot.ROUTES,
    *routes_ui.ROUTES,
]

#: The routes of an agent without ACLs, and of one with ACLs.
ROUTES = [*_ALWAYS, *routes_without_acl.ROUTES]
ROUTES_WITH_ACL = [
    *_ALWAYS,
    *routes_acl.ROUTES,
    *routes_acl_queries.ROUTES,
    *routes_acl_login.ROUTES,
    *routes_acl_objects.ROUTES,
]

"""Envoy's rules for an HTTP service that has the peer C{east} and the JWT provider C{login}."""

from tests.connect.rbac.rbac_evaluation import TRUST
from txconsul.connect.rbac.policies import rbac_rules
from txconsul.records.codec.json import from_json
from txconsul.records.mesh.intentions import Intention

DOMAINS = {"": TRUST, "east": "2.consul"}


def rules_of(intentions, default_allow=True):
    """Return the rules for intentions that are ordered by precedence."""
    records, peers = [from_json(Intention, one) for one in intentions], {"east": DOMAINS["east"]}
    return rbac_rules(records, TRUST, default_allow=default_allow, is_http=True, peers=peers, issuers={"login": ""})


def intention(source, *permissions, **fields):
    """Return an intention whose permissions are given as an action and a prefix each."""
    rows = [{"Action": action, "HTTP": {"PathPrefix": prefix}} for action, prefix in permissions]
    return {"SourceName": source, "Permissions": rows, **fields}

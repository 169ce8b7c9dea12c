"""Random intentions for the service C{api} as the HTTP API has them, and requests that tell them apart."""

from itertools import product

CALLERS = ("web", "shop", "other")
PATHS = ("/v1/items", "/v1/admin", "/v1//admin", "/health", "/admin")
#: Each request's method and path.
REQUESTS = [*product(("GET", "PUT"), PATHS)]
JWT = {"Providers": [{"Name": "login"}]}
_CONDITIONS = (
    {"PathPrefix": "/v1/"},
    {"PathPrefix": "/v1/admin"},
    {"PathExact": "/health"},
    {"PathRegex": ".*admin"},
    {"Methods": ["GET"]},
    {"PathPrefix": "/v1/", "Methods": ["PUT"]},
)


def random_permissions(random, actions=("allow", "allow", "deny"), jwt_share=0.0):
    """Return one to three permissions."""
    return [
        {"Action": random.choice(actions), "HTTP": random.choice(_CONDITIONS), **_random_jwt(random, jwt_share)}
        for _ in range(random.randint(1, 3))
    ]


def random_intentions(random, peers=("",), jwt_share=0.0):
    """Return intentions by precedence. As in a cluster, those for all destinations have no permissions."""
    intentions = []
    for destination in ("api", "*"):
        jwt = _random_jwt(random, jwt_share)
        for source, peer in product((*CALLERS[:2], "*"), peers):
            if destination == "api" and random.random() < 0.8:
                effect = {"Permissions": random_permissions(random, jwt_share=jwt_share)}
            else:
                effect = {"Action": random.choice(("allow", "deny"))}
            if random.random() < 0.65:
                names = {"SourceName": source, "SourcePeer": peer, "DestinationName": destination}
                intentions.append({**names, **effect, **jwt})
    return intentions


def by_precedence(intentions):
    """Sort intentions as the servers do."""
    return sorted(intentions, key=lambda one: (one["DestinationName"] == "*", one["SourceName"] == "*"))


def sources_for(intentions, destination):
    """Return C{Sources} of a destination's config entry. An entry needs one, so a service that never calls is added."""
    return [{"Name": "absent", "Action": "allow"}] + [
        {"Name": one["SourceName"], **{key: one[key] for key in ("Action", "Permissions") if key in one}}
        for one in intentions
        if one["DestinationName"] == destination
    ]


def _random_jwt(random, share):
    return {"JWT": JWT} if random.random() < share else {}

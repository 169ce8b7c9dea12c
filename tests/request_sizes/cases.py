"""All cases."""

from tests.request_sizes import http_cases, other_cases
from tests.request_sizes.measuring import Case
from txconsul.api.http.route_table import ROUTES_WITH_ACL


def _route_of(target: bytes) -> str:
    path = target.partition(b"?")[0]
    paths = [route.path for route in ROUTES_WITH_ACL]
    matching = [one for one in paths if one == path or (one.endswith(b"/") and path.startswith(one))]
    return max(matching, key=len, default=b"/").decode()


def all_cases() -> list[Case]:
    """The cases of all protocols."""
    return [
        *http_cases.cases(_route_of),
        *other_cases.dns_cases(),
        *other_cases.grpc_cases(),
        *other_cases.rpc_cases(),
    ]

"""Any configured values: the messages are valid for Envoy's API, and an invalid value costs only itself."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.connect.chains import HERE, HTTP, compiled
from tests.features.envoy.resources.snapshots import generated, instance, known, reach
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, LISTENER, ROUTE
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import ExposeConfig, ExposePath, Weights
from txconsul.records.weak_decode import BadValue

NUMBERS = st.sampled_from((-1, 0, 1, 2, 100, 101, 65_535, 65_536, 2**23 + 1, 2**32 - 1, 2**32))
SIZES = st.sampled_from((0, 1, 2, 2**23 + 1, 2**32 - 1))
#: As a text, it may be a header's name, an address or a path.
TEXT = st.sampled_from(("", "x", "a b", "a\n", "(?!x)", "10.0.0.1", "::1", "a.example", "/x", "ä", "a:b", "x" * 300))
TIMES = st.sampled_from(("", "0s", "-1s", "1ns", "10s", 0, 1, 10**9))


def some(**fields: Any) -> Any:
    """Return a dict with some of these keys."""
    return st.fixed_dictionaries({}, optional=fields)


HEADERS = st.dictionaries(TEXT, TEXT, max_size=2)
CHANGES = some(Add=HEADERS, Set=HEADERS, Remove=st.lists(TEXT, max_size=2))
POLICY = st.one_of(
    st.fixed_dictionaries(
        {
            "Policy": st.just("ring_hash"),
            "RingHashConfig": some(MinimumRingSize=SIZES, MaximumRingSize=SIZES),
        }
    ),
    st.fixed_dictionaries({"Policy": st.just("least_request"), "LeastRequestConfig": some(ChoiceCount=SIZES)}),
    some(Policy=st.sampled_from(("", "maglev", "random"))),
)
HASHES = some(
    HashPolicies=st.lists(
        some(
            Field=st.sampled_from(("", "header", "cookie", "query_parameter")),
            FieldValue=TEXT,
            SourceIP=st.booleans(),
            CookieConfig=some(Path=TEXT, TTL=TIMES, Session=st.booleans()),
        ),
        max_size=2,
    ),
)
ONE_ROUTE = some(
    Match=some(
        HTTP=some(
            PathExact=TEXT,
            PathPrefix=TEXT,
            PathRegex=TEXT,
            Methods=st.lists(TEXT, max_size=2),
            Header=st.lists(some(Name=TEXT, Exact=TEXT, Prefix=TEXT, Present=st.booleans()), max_size=2),
            QueryParam=st.lists(some(Name=TEXT, Exact=TEXT, Present=st.booleans()), max_size=2),
        )
    ),
    Destination=some(
        PrefixRewrite=TEXT,
        RequestTimeout=TIMES,
        IdleTimeout=TIMES,
        NumRetries=NUMBERS,
        RetryOnStatusCodes=st.lists(NUMBERS, max_size=2),
        RequestHeaders=CHANGES,
        ResponseHeaders=CHANGES,
    ),
)
UPSTREAM = some(
    connect_timeout_ms=NUMBERS,
    limits=some(max_connections=NUMBERS, max_pending_requests=NUMBERS, max_concurrent_requests=NUMBERS),
    passive_health_check=some(
        interval=TIMES,
        max_failures=NUMBERS,
        enforcing_consecutive_5xx=NUMBERS,
        max_ejection_percent=NUMBERS,
        base_ejection_time=TIMES,
    ),
)
PROXY = some(
    protocol=st.sampled_from(("http", "grpc", "tcp", "x")),
    bind_address=TEXT,
    bind_port=NUMBERS,
    local_connect_timeout_ms=NUMBERS,
    local_request_timeout_ms=NUMBERS,
    local_idle_timeout_ms=NUMBERS,
    max_inbound_connections=NUMBERS,
)
HARMLESS = (
    *("protocol", "local_connect_timeout_ms", "local_request_timeout_ms", "local_idle_timeout_ms"),
    *("max_inbound_connections", "envoy_local_cluster_json", "envoy_dns_discovery_type"),
)
OF_UPSTREAMS = ("protocol", "connect_timeout_ms", "limits", "passive_health_check", "envoy_cluster_json")
ANYTHING = st.recursive(
    NUMBERS | TEXT | TIMES | st.sampled_from((None, True, 1e300, float("nan"), float("inf"), 2**64, "\udc80")),
    lambda inner: (
        st.lists(inner, max_size=2)
        | st.dictionaries(st.sampled_from(("max_connections", "Interval", "max_failures")), inner)
    ),
    max_leaves=3,
)


@slow
class AnyValueTests(SynchronousTestCase):
    """See L{txconsul.features.envoy.resources.kinds.sidecar.Sidecar}."""

    @given(POLICY, HASHES, ONE_ROUTE)
    def test_entries(self, policy: dict[str, Any], hashes: dict[str, Any], route: dict[str, Any]) -> None:
        """
        For any load balancer and route values that config entries accept, valid Envoy resources are generated,
        including the service's routes.
        """
        try:
            chain = compiled(
                "a",
                HTTP,
                {"Kind": "service-resolver", "Name": "a", "LoadBalancer": {**policy, **hashes}, "ConnectTimeout": "5s"},
                {"Kind": "service-router", "Name": "a", "Routes": [route]},
                setting=HERE,
            )
        except BadValue, InvalidRequest:
            return
        self.assertIn("a", generated(known(reach(chain, instance("10.0.0.1"))))[ROUTE])

    @given(UPSTREAM, PROXY, TEXT, NUMBERS, TEXT)
    def test_registration(
        self, upstream: dict[str, Any], proxy: dict[str, Any], host: str, port: int, path: str
    ) -> None:
        """
        For any values in a proxy's registration and in its upstream's instances, Envoy's resources are generated
        without an exception.
        """
        paths = (ExposePath(path=path, listener_port=port, local_path_port=port, protocol="http"),)
        reached = reach(
            compiled("db"),
            instance(host, port=port, weights=Weights(passing=port, warning=1)),
            config=upstream,
            local_bind_address=host,
            local_bind_port=port,
        )
        generated(
            known(reached, address=host, config=proxy, expose=ExposeConfig(paths=paths), local_service_address=host)
        )

    @given(
        st.dictionaries(st.sampled_from(HARMLESS), ANYTHING), st.dictionaries(st.sampled_from(OF_UPSTREAMS), ANYTHING)
    )
    def test_anySettings(self, proxy: dict[str, Any], upstream: dict[str, Any]) -> None:
        """
        A sidecar keeps both its listeners and both its clusters for any value of the settings that do not restrict
        access.
        """
        resources = generated(known(reach(compiled("db"), config=upstream), config=proxy))
        self.assertEqual((len(resources[LISTENER]), len(resources[CLUSTER])), (2, 2))

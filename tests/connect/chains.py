"""Compiled discovery chains, and random entries for them."""

from typing import Any

from hypothesis import strategies as st

from txconsul.connect.chain_targets import ChainParameters
from txconsul.connect.compiled_chain import compile_chain
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain

HERE = ChainParameters(datacenter="dc1", trust_domain="t.consul")
HTTP = {"Kind": "proxy-defaults", "Config": {"protocol": "http"}}


def compiled(service: str, *said: dict[str, Any], setting: ChainParameters = HERE) -> CompiledDiscoveryChain:
    """Return the chain for some entries, in the users' format."""
    entries: dict[tuple[str, str], ConfigEntry] = {}
    for one in said:
        entry = entry_from(one).normalize()
        entry.validate()
        entries[entry.KIND, entry.entry_name.lower()] = entry
    return compile_chain(service, lambda kind, name: entries.get((kind, name.lower())), setting)


NAMES = st.sampled_from("abcd")
SUBSETS = st.sampled_from(("v1", "v2"))
ELSEWHERE = st.fixed_dictionaries(
    {}, optional={"Service": NAMES, "ServiceSubset": SUBSETS, "Datacenter": st.just("dc2"), "Peer": st.just("west")}
)
TARGETS = st.fixed_dictionaries({"Targets": st.lists(ELSEWHERE, min_size=1, max_size=3)})
FAILOVER = TARGETS | st.fixed_dictionaries(
    {"Service": NAMES}, optional={"ServiceSubset": SUBSETS, "Datacenters": st.just(["dc2", "dc3"])}
)
HEADERS = st.fixed_dictionaries({}, optional={"Set": st.just({"x": "1"}), "Remove": st.just(["y"])})


def _weighted(goals: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return splits whose weights add up to 100."""
    return [{**goal, "Weight": 100 if not at else 0} for at, goal in enumerate(goals)]


SPLITS = st.lists(
    st.fixed_dictionaries({}, optional={"Service": NAMES, "ServiceSubset": SUBSETS, "RequestHeaders": HEADERS}),
    min_size=1,
    max_size=3,
).map(_weighted)
ROUTES = st.lists(
    st.fixed_dictionaries(
        {"Destination": st.fixed_dictionaries({}, optional={"Service": NAMES, "ServiceSubset": SUBSETS})}
    ),
    max_size=3,
)
ENTRIES = st.one_of(
    st.fixed_dictionaries(
        {"Kind": st.just("service-resolver"), "Name": NAMES},
        optional={
            "Subsets": st.just({"v1": {}, "v2": {"OnlyPassing": True}}),
            "DefaultSubset": SUBSETS,
            "Redirect": ELSEWHERE,
            "Failover": st.dictionaries(SUBSETS | st.just("*"), FAILOVER, min_size=1),
        },
    ),
    st.fixed_dictionaries({"Kind": st.just("service-splitter"), "Name": NAMES, "Splits": SPLITS}),
    st.fixed_dictionaries({"Kind": st.just("service-router"), "Name": NAMES, "Routes": ROUTES}),
    st.fixed_dictionaries(
        {"Kind": st.just("service-defaults"), "Name": NAMES},
        optional={"Protocol": st.sampled_from(("http", "http", "tcp")), "ExternalSNI": st.just("x.example")},
    ),
)

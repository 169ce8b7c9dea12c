"""Hypothesis strategies for the rows of long responses."""

from hypothesis import strategies as st

from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry

ENTRIES = st.builds(
    DirEntry,
    key=st.binary(max_size=20),
    value=st.none() | st.binary(max_size=40),
    session=st.sampled_from(["", "0b0f5d08-ed1b-4609-80fc-89976ff2c0b2"]),
    modify_index=st.integers(0, 2**64 - 1),
)
CHECKS = st.builds(HealthCheck, node=st.text(max_size=5), output=st.text(max_size=300))
SERVICES = st.builds(
    NodeService,
    service=st.text(max_size=9),
    tags=st.none() | st.lists(st.text(max_size=9)).map(tuple),
    meta=st.none() | st.dictionaries(st.text(max_size=9), st.text(max_size=99)),
)
INSTANCES = st.builds(
    CheckServiceNode, node=st.builds(Node, node=st.text()), service=SERVICES, checks=st.lists(CHECKS).map(tuple)
)

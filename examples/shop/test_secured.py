"""The same tests at a client agent of a secured cluster. Each program has a token with only its own policy."""

from pathlib import Path

import pytest

from test_shop import *  # noqa: F403  # pytest runs them again, with the fixtures below
from txconsul.client import BlockingClient

pytestmark = pytest.mark.consul_datacenters(datacenters=1, servers=1, clients=1)


@pytest.fixture
def consul_client(consul_datacenters):
    with BlockingClient(token=consul_datacenters.management_token) as client:
        yield client


@pytest.fixture
def tokens(consul_client):
    tokens = {}
    for name in ("worker", "stock", "shop"):
        consul_client.acl.policies.create(name, Path(__file__).with_name(f"{name}.hcl").read_text())
        tokens[f"{name}.py"] = consul_client.acl.tokens.create(name, policies=[name]).secret_id
    return tokens | {"web.py": tokens["shop.py"], "settings.py": tokens["shop.py"]}  # these are parts of the shop

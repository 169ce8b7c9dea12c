"""Runs an agent as if the extra C{envoy-json} were not installed."""

from txconsul.cli.main import run
from txconsul.features.envoy.proxies import envoy_api
from txconsul.features.envoy.resources.envoy_json import NOT_INSTALLED

if __name__ == "__main__":
    assert hasattr(envoy_api, "load_envoy_api")
    envoy_api.load_envoy_api = lambda: NOT_INSTALLED
    run()

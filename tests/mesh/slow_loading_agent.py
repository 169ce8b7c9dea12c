"""Runs an agent that loads the data of a few services as slowly as that of a thousand."""

from itertools import count
from typing import Any

from twisted.internet.task import deferLater

from txconsul.api.methods.mesh import discovery_chain
from txconsul.cli.main import run
from txconsul.features.envoy import xds_stream
from txconsul.features.envoy.proxies.queries import SharedWatches

#: Seconds between the first results of two discovery chains.
CHAIN_SECONDS = 0.3


def main() -> None:
    """Delay each discovery chain beyond the usual wait of an update, and run the command."""
    send, chains = SharedWatches.send, count(1)

    def send_late(watches: SharedWatches, token: str, method: Any, request: Any, index: int) -> Any:
        if index or method is not discovery_chain.get:
            return send(watches, token, method, request, index)
        seconds = next(chains) * CHAIN_SECONDS
        return deferLater(watches.sources.clock, seconds, send, watches, token, method, request, index)

    SharedWatches.send = send_late
    xds_stream.PENDING_SECONDS = CHAIN_SECONDS / 2
    xds_stream.PROGRESS_SECONDS = xds_stream.LOADING_SECONDS  # a busy machine must not look like the end of the loading
    run()


if __name__ == "__main__":
    main()

"""A web server that is registered as the service "shop" while it runs."""

from twisted.internet.defer import Deferred
from twisted.web.resource import Resource
from twisted.web.server import Site
from twisted.web.static import Data

from running import run


def serving(reactor, client, port, page):
    """Serve a page, and return its registration for `async with`."""
    root = Resource()
    root.putChild(b"", page)
    port = reactor.listenTCP(int(port), Site(root), interface="127.0.0.1").getHost().port
    print(f"Serving http://127.0.0.1:{port}/")
    return client.services.registered("shop", port, address="127.0.0.1")


async def main(reactor, client, port=8080):
    async with serving(reactor, client, port, Data(b"Opening soon.\n", "text/plain")):
        await Deferred()  # until the program is stopped


if __name__ == "__main__":
    run(main)

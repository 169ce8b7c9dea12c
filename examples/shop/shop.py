"""The service "shop" sells apples, which it gets from "stock" through the mesh."""

from twisted.internet.defer import Deferred
from twisted.internet.endpoints import clientFromString, connectProtocol
from twisted.protocols.amp import AMP
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from running import run
from settings import watch_settings
from stock import TakeApple
from web import serving


class Checkout(Resource):
    def __init__(self, reactor, settings):
        super().__init__()
        self.reactor = reactor
        self.settings = settings
        self.stock = clientFromString(reactor, "mesh:stock:source=shop")

    async def sell(self):
        if not self.settings.open:
            return 503, "The shop is closed."
        connection = await connectProtocol(self.stock, AMP())
        transport = connection.transport
        try:
            result = await connection.callRemote(TakeApple).addTimeout(10, self.reactor)
        finally:
            transport.loseConnection()
        return (200, f"One apple for {self.settings.price} coins.") if result["taken"] else (409, "Sold out.")

    async def respond(self, request):
        ended = request.notifyFinish().addErrback(lambda reason: None)
        try:
            status, text = await self.sell()
        except Exception as error:
            print(f"No response from stock: {error!r}")
            status, text = 502, "The stock cannot be reached."
        if not ended.called:  # the customer may have left
            request.setResponseCode(status)
            request.write(f"{text}\n".encode())
            request.finish()

    def render_POST(self, request):
        Deferred.fromCoroutine(self.respond(request))
        return NOT_DONE_YET


async def main(reactor, client, port=8080):
    checkout = Checkout(reactor, await anext(watch_settings(client)))
    async with serving(reactor, client, port, checkout) as registration:
        async for settings in watch_settings(client):
            checkout.settings = settings
            if settings.open:
                await registration.report("passing")
            else:
                await registration.report("critical", "The shop is closed.")


if __name__ == "__main__":
    run(main)

"""The service "stock" hands out apples. Only services of the mesh can reach it."""

from twisted.internet.defer import Deferred
from twisted.internet.endpoints import serverFromString
from twisted.internet.protocol import Factory
from twisted.protocols import amp

from running import run


class TakeApple(amp.Command):
    response = [(b"taken", amp.Boolean())]


class Stock(amp.AMP):
    def __init__(self, kv):
        super().__init__()
        self.kv = kv

    @TakeApple.responder
    async def take_apple(self):
        while (apples := await self.kv.get("shop/apples")) and int(apples.text) > 0:
            # With cas, two customers cannot get the same apple.
            if await self.kv.put("shop/apples", str(int(apples.text) - 1), cas=apples.modify_index):
                return {"taken": True}
        return {"taken": False}


async def main(reactor, client):
    endpoint = serverFromString(reactor, "mesh:stock:tcp:0:interface=127.0.0.1")
    await endpoint.listen(Factory.forProtocol(lambda: Stock(client.kv)))
    await Deferred()  # until the program is stopped


if __name__ == "__main__":
    run(main)

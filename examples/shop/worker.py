"""Refills the stock when it is empty. Of several workers, only the elected one does that."""

from twisted.internet.task import deferLater

from running import run
from txconsul.client import ClientError, Transaction


async def main(reactor, client, name="worker"):
    async def lead(lock):
        print(f"{name} is the leader")
        while True:
            lock.check()
            try:
                apples = await client.kv.get("shop/apples")
                if apples is None or apples.text == "0":
                    # The servers refuse this write if another worker has become the leader.
                    await client.kv.transact(Transaction().check_lock(lock).put("shop/apples", "5"))
                    print("Delivered 5 apples")
            except ClientError as error:
                print(f"No delivery: {error}")
            await deferLater(reactor, 1)

    await client.election("shop/leader", name).run(lead)


if __name__ == "__main__":
    run(main)

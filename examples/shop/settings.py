"""The shop's settings, from the keys below shop/settings/."""

from dataclasses import dataclass

from running import run


@dataclass
class Settings:
    price: int = 3
    open: bool = True


def watch_settings(client):
    """Give the current settings, and new ones after each change."""
    return client.kv.watch_config("shop/settings/", Settings)


async def main(reactor, client):
    async for settings in watch_settings(client):
        print(settings)


if __name__ == "__main__":
    run(main)

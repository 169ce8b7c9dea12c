"""
How long the web UI takes to show its first page and the list of services, and to search, in Chromium.

    python -m benchmarks.web_ui [--services 5000] [--keys 100000] http://127.0.0.1:8500 [http://127.0.0.1:9500 ...]

Registers the services and writes the keys at each agent, which may be txconsul or Consul with its UI enabled, in the
datacenter dc1. Needs the programs chromium and chromedriver, and the Python package selenium. For C{/ui/} (txconsul's
overview, Consul's services) and for the list of services, each in a new browser, it prints the median time until a
service is visible, the bytes that were loaded for it, and the JavaScript heap then. For txconsul it also prints the
time until the command palette has found a key, the first time and when its lists are there.
"""

from __future__ import annotations

import argparse
import http.client
import json
import os
import shutil
import statistics
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product
from urllib.parse import urlsplit

from selenium import webdriver
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import WebDriverWait

ROUNDS = 5
DEADLINE_SECONDS = 60
FLAGS = (
    "--headless=new --disable-gpu --disable-quic --no-first-run --disable-background-networking"
    " --disable-component-update --disable-sync --enable-precise-memory-info --js-flags=--expose-gc"
)
IS_VISIBLE = "return document.body !== null && document.body.innerText.includes('service-0')"
TRANSFERRED_BYTES = "return performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize || 0), 0)"
KEYS_IN_TRANSACTION = 64
PAGES = {"first page": "", "services": "dc1/services"}
HAS_PALETTE = "return document.title.endsWith('txconsul')"
#: Milliseconds from entering a search until the frame in which it is the chosen result.
SEARCH = """
const [text, done] = arguments;
const [input, started] = [document.querySelector("[role=combobox]"), performance.now()];
input.value = text;
input.dispatchEvent(new Event("input"));
const look = () => document.querySelector(".palette [aria-selected=true]")?.innerText.includes(text)
  ? done(performance.now() - started) : requestAnimationFrame(look);
look();
"""
HEAP = "gc(); return performance.memory.usedJSHeapSize"


def put(connection: http.client.HTTPConnection, path: str, value: object) -> None:
    """Write JSON, or end the program."""
    connection.request("PUT", path, json.dumps(value))
    response = connection.getresponse()
    response.read()
    if response.status != 200:
        raise SystemExit(f"{connection.host}: {path}: status {response.status}")


def key(number: int) -> str:
    """The name of a key."""
    return f"teams/team-{number % 200:03}/settings/key-{number:06}"


def fill(site: str, services: int, keys: int) -> None:
    """Keys, and services with one check each; every 250th is critical."""
    connection = http.client.HTTPConnection(urlsplit(site).netloc)
    for number in range(services):
        name = f"service-{number:04}"
        status = "critical" if number % 250 == 7 else "passing"
        body = {
            "Node": f"node-{number % 100}",
            "Address": "192.0.2.1",
            "Service": {"Service": name, "Port": 80, "Tags": ["v1"]},
            "Check": {"CheckID": name, "Name": "http", "ServiceID": name, "Status": status, "Output": "HTTP GET: 200"},
        }
        put(connection, "/v1/catalog/register", body)
    for first in range(0, keys, KEYS_IN_TRANSACTION):
        numbers = range(first, min(first + KEYS_IN_TRANSACTION, keys))
        put(connection, "/v1/txn", [{"KV": {"Verb": "set", "Key": key(number), "Value": "MQ=="}} for number in numbers])
    connection.close()


@contextmanager
def new_browser() -> Iterator[webdriver.Chrome]:
    """A browser with an empty cache."""
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium") or ""
    for flag in [*FLAGS.split(), *(["--no-sandbox"] if os.geteuid() == 0 else [])]:
        options.add_argument(flag)
    browser = webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver") or ""))
    try:
        yield browser
    finally:
        browser.quit()


def wait_for(browser: webdriver.Chrome, script: str) -> None:
    """Wait until a script returns something true."""
    WebDriverWait(browser, DEADLINE_SECONDS, 0.01).until(lambda page: page.execute_script(script))


def measure_page(browser: webdriver.Chrome, address: str) -> tuple[float, ...]:
    """Seconds until a service is visible, loaded bytes, and bytes of heap."""
    started = time.monotonic()
    browser.get(address)
    wait_for(browser, IS_VISIBLE)
    return time.monotonic() - started, browser.execute_script(TRANSFERRED_BYTES), browser.execute_script(HEAP)


def measure_palette(browser: webdriver.Chrome, keys: int) -> tuple[float, ...]:
    """Milliseconds of the first search for a key, and of the next one."""
    browser.switch_to.active_element.send_keys(Keys.CONTROL, "k")
    wait_for(browser, "return document.querySelector('[role=combobox]') !== null")
    return tuple([browser.execute_async_script(SEARCH, key(number)) for number in (keys - 1, keys // 2)])


def medians(rounds: list[tuple[float, ...]]) -> list[float]:
    """The median of each figure."""
    return [statistics.median(values) for values in zip(*rounds, strict=True)]


def main(arguments: list[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="How long the web UI takes to show its pages, and to search.")
    parser.add_argument("--services", type=int, default=5000)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("sites", nargs="+", metavar="URL")
    options = parser.parse_args(arguments)
    for site in options.sites:
        fill(site, options.services, options.keys)
    pages: dict[tuple[str, str], list[tuple[float, ...]]] = {}
    searches: dict[str, list[tuple[float, ...]]] = {}
    for _, site, page in product(range(options.rounds), options.sites, PAGES):
        with new_browser() as browser:
            pages.setdefault((site, page), []).append(measure_page(browser, f"{site}/ui/{PAGES[page]}"))
            if page == "first page" and options.keys and browser.execute_script(HAS_PALETTE):
                searches.setdefault(site, []).append(measure_palette(browser, options.keys))
    for (site, page), rounds in pages.items():
        seconds, transferred, heap = medians(rounds)
        print(f"{site}, {page}: {seconds:.2f} s, {transferred / 1000:.0f} kB loaded, {heap / 1e6:.1f} MB heap")
    for site, rounds in searches.items():
        first, later = medians(rounds)
        print(f"{site}, command palette: first search {first:.0f} ms, next search {later:.0f} ms")


if __name__ == "__main__":
    main()

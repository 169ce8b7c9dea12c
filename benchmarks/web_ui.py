"""
How long the web UI takes to show its first list, in Chromium.

    python -m benchmarks.web_ui [--services 5000] http://127.0.0.1:8500 [http://127.0.0.1:9500 ...]

Registers the services at each agent, which may be txconsul or Consul with its UI enabled, and opens C{/ui/}. Needs the
programs chromium and chromedriver, and the Python package selenium. Prints the median time until a service is
visible, the bytes that were loaded for it, and the JavaScript heap then.
"""

from __future__ import annotations

import argparse
import http.client
import json
import os
import shutil
import statistics
import time
from urllib.parse import urlsplit

from selenium import webdriver
from selenium.webdriver.support.ui import WebDriverWait

ROUNDS = 5
DEADLINE_SECONDS = 60
FLAGS = (
    "--headless=new --disable-gpu --disable-quic --no-first-run --disable-background-networking"
    " --disable-component-update --disable-sync --enable-precise-memory-info --js-flags=--expose-gc"
)
IS_VISIBLE = "return document.body !== null && document.body.innerText.includes('service-0')"
TRANSFERRED_BYTES = "return performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize || 0), 0)"
HEAP = "gc(); return performance.memory.usedJSHeapSize"


def register(site: str, services: int) -> None:
    """Services with one check each; every 250th is critical."""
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
        connection.request("PUT", "/v1/catalog/register", json.dumps(body))
        response = connection.getresponse()
        response.read()
        if response.status != 200:
            raise SystemExit(f"{site}: status {response.status}")
    connection.close()


def measure(site: str) -> tuple[float, int, int]:
    """Seconds until a service is visible, loaded bytes, and bytes of heap, with a new browser."""
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium") or ""
    for flag in [*FLAGS.split(), *(["--no-sandbox"] if os.geteuid() == 0 else [])]:
        options.add_argument(flag)
    browser = webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver") or ""))
    try:
        started = time.monotonic()
        browser.get(f"{site}/ui/")
        WebDriverWait(browser, DEADLINE_SECONDS, 0.01).until(lambda page: page.execute_script(IS_VISIBLE))
        seconds = time.monotonic() - started
        return seconds, browser.execute_script(TRANSFERRED_BYTES), browser.execute_script(HEAP)
    finally:
        browser.quit()


def main(arguments: list[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description="How long the web UI takes to show its first list.")
    parser.add_argument("--services", type=int, default=5000)
    parser.add_argument("sites", nargs="+", metavar="URL")
    options = parser.parse_args(arguments)
    for site in options.sites:
        register(site, options.services)
    results: dict[str, list[tuple[float, int, int]]] = {site: [] for site in options.sites}
    for _ in range(ROUNDS):
        for site in options.sites:
            results[site].append(measure(site))
    for site, rounds in results.items():
        seconds, transferred, heap = (statistics.median(values) for values in zip(*rounds, strict=True))
        print(f"{site}: {seconds:.2f} s, {transferred / 1000:.0f} kB loaded, {heap / 1e6:.1f} MB heap")


if __name__ == "__main__":
    main()

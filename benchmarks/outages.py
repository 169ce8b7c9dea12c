"""
How soon the web UI shows each fault of a real cluster with default settings, and how soon its marks go after a repair.

    python -m benchmarks.outages [--only kill_server,...] [--pictures DIRECTORY]

The cluster and the faults are those of L{tests.browser.outages}. Needs the programs chromium and chromedriver, and the
Python package selenium. The exit status is 1 if a fault is not named within 30 seconds, or a banner takes more than 10.
With C{--pictures} it measures nothing, and saves pictures of the pages with an example catalog.
"""

import argparse
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from tests.browser import outages
from tests.browser.browser import PROGRAMS, running_browser
from tests.browser.outages import FAULTS, Condition, Datacenter, Fault, call, look
from tests.real.process import until

#: Seconds, by the name of a sign.
LIMITS = {"named": 30, "marked": 30, "banner": 10}
#: The example catalog: the number of instances of each service.
SERVICES = {"api": 6, "catalogue": 4, "mail": 2, "payments": 3, "postgres": 3, "redis": 3, "search": 5, "web": 8}
NODES = 12
#: The colours, width and height of the pictures of each page.
LOOKS = {"light": ("light", 1280, 860), "dark": ("dark", 1280, 860), "narrow": ("light", 390, 1600)}
PAGES = {"Servers": "servers", "Members": "members", "Requests": "requests", "Overview": "overview"}


def seconds_until(browser: Any, conditions: Mapping[str, Condition]) -> dict[str, float]:
    """Wait until the overview has met each condition, and return how long each took."""
    started = time.monotonic()
    times: dict[str, float] = {}

    def met_all() -> bool:
        view = look(browser)
        for name, condition in conditions.items():
            if name not in times and condition(view):
                times[name] = time.monotonic() - started
        return len(times) == len(conditions)

    until(met_all, lambda: f"only {list(times)} of {list(conditions)}: {look(browser)}")
    return times


def wait_until_healthy(browser: Any) -> None:
    """Wait until the overview marks nothing."""
    seconds_until(browser, {"healthy": lambda view: view.is_healthy})


def measure(datacenter: Datacenter, browser: Any, inject: Callable[[Datacenter], Fault]) -> bool:
    """Inject one fault into the healthy cluster, repair it, and print the times. Return whether they are in time."""
    wait_until_healthy(browser)
    fault = inject(datacenter)
    times = seconds_until(browser, fault.signs)
    fault.repair()
    times |= seconds_until(browser, {"gone after the repair": fault.is_gone})
    late = [name for name, limit in LIMITS.items() if times.get(name, 0) > limit]
    figures = ", ".join(f"{name} {seconds:.1f} s{' (late)' * (name in late)}" for name, seconds in times.items())
    print(f"{inject.__name__:18} {figures}", flush=True)
    return not late


# ---- pictures ----


def register(datacenter: Datacenter, service: str, number: int, status: str = "passing", output: str = "") -> None:
    """Register an instance of the example catalog, with one check."""
    node = (len(service) + number) % NODES + 1
    check = {"CheckID": service, "Name": "HTTP /health", "ServiceID": service, "Status": status, "Output": output}
    body = {"Node": f"app-{node:02}", "Address": f"10.0.1.{node}", "Service": {"Service": service}, "Check": check}
    call(datacenter.viewer, "PUT", "/v1/catalog/register", body)


def photograph(browser: Any, directory: Path, state: str, pages: Mapping[str, str] = PAGES) -> None:
    """Save the pictures of some pages. @param pages: the names for their files, by their entries in the sidebar."""
    for entry, name in pages.items():
        browser.execute_script(
            "[...document.querySelectorAll('aside nav a')].find((a) => a.textContent === arguments[0]).click()", entry
        )
        until(lambda: browser.execute_script("return document.querySelector('main table, .panel')"), lambda: "no page")
        for suffix, (colours, width, height) in LOOKS.items():
            size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
            browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
            browser.execute_script("document.documentElement.dataset.theme = arguments[0]", colours)
            browser.save_screenshot(str(directory / f"{name}-{state}-{suffix}.png"))


def take_pictures(datacenter: Datacenter, browser: Any, directory: Path) -> None:
    """Of the healthy cluster, of one with a dead server and failing services, and of one without a quorum."""
    directory.mkdir(parents=True, exist_ok=True)
    for service, instances in SERVICES.items():
        for number in range(instances):
            register(datacenter, service, number)
    browser.refresh()
    browser.execute_cdp_cmd("Emulation.setScrollbarsHidden", {"hidden": True})
    wait_until_healthy(browser)
    photograph(browser, directory, "healthy")

    for number in range(SERVICES["payments"]):
        register(datacenter, "payments", number, "critical", "503: database pool exhausted")
    register(datacenter, "search", 0, "warning", "429 Too Many Requests")
    call(datacenter.other, "PUT", "/v1/agent/maintenance?enable=true&reason=Kernel+update")
    for fault in (outages.fail_sidecar(datacenter), outages.kill_server(datacenter)):
        seconds_until(browser, fault.signs)
    photograph(browser, directory, "failing")

    seconds_until(browser, outages.lose_quorum(datacenter).signs)
    photograph(browser, directory, "without-quorum", {"Servers": "servers", "Overview": "overview"})


def main() -> int:
    """Measure, or take pictures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", type=lambda text: text.split(","), help="the names of some faults")
    parser.add_argument("--pictures", type=Path, metavar="DIRECTORY")
    arguments = parser.parse_args()
    faults = {inject.__name__: inject for inject in FAULTS}
    if not set(arguments.only or ()) <= faults.keys():
        parser.error(f"the faults are {', '.join(faults)}")
    chromium, driver = next(filter(None, map(shutil.which, PROGRAMS)), None), shutil.which("chromedriver")
    if chromium is None or driver is None:
        parser.error("needs the programs chromium and chromedriver")
    browser = running_browser(chromium, driver)
    with tempfile.TemporaryDirectory(prefix="txc-") as directory:
        datacenter = Datacenter(Path(directory))
        try:
            datacenter.start()
            datacenter.log_in(browser)
            if arguments.pictures:
                take_pictures(datacenter, browser, arguments.pictures)
                return 0
            in_time = [measure(datacenter, browser, faults[name]) for name in arguments.only or faults]
            return 0 if all(in_time) else 1
        finally:
            datacenter.stop()


if __name__ == "__main__":
    sys.exit(main())

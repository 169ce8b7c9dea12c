"""
The cost of prepared queries, compared with the equivalent health query.

    python -m benchmarks.queries [--instances 10] [--seconds 4]

Prints CPU microseconds of the server for each request, over sockets, by HTTP (wrk) and DNS (dnsperf).
"""

from __future__ import annotations

import argparse
import sys
from typing import Any

from benchmarks.agents import Server, registration
from benchmarks.load import run_dnsperf, run_wrk, service_questions
from benchmarks.report import print_header, print_row

#: Queries for the service C{web}: plain, with tags, and by a template.
QUERIES: tuple[dict[str, Any], ...] = (
    {"Name": "plain", "Service": {"Service": "web"}},
    {"Name": "tags", "Service": {"Service": "web", "Tags": ["!old", "!older"]}},
    {
        "Name": "find-",
        "Template": {"Type": "name_prefix_match", "Regexp": "^find-(.*)$"},
        "Service": {"Service": "${match(1)}"},
    },
)
PATHS = (
    "/v1/health/service/web?passing",
    "/v1/query/plain/execute",
    "/v1/query/tags/execute",
    "/v1/query/find-web/execute",
    "/v1/query/plain/execute?limit=1",
    "/v1/query/plain/execute?cached",
)
NAMES = ("web.service.consul", "plain.query.consul", "find-web.query.consul")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--instances", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=4)
    options = parser.parse_args()
    server = Server()
    try:
        for number in range(options.instances):
            server.put("/v1/catalog/register", registration(number))
        for query in QUERIES:
            server.put("/v1/query", query, method="POST")
        print_header("request", "CPU µs")
        for path in PATHS:
            print_row(f"`{path}`", f"{run_wrk([server], server.url + path, 64, options.seconds).cpu_us:.1f}")
        for name in NAMES:
            load = run_dnsperf([server], server.host, service_questions(name), options.seconds)
            print_row(f"`{name}`", f"{load.cpu_us:.1f}")
    finally:
        server.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())

"""Consul, built anew in Python on Twisted."""

__version__ = "0.2.0"

#: When this release was made ready; it goes with the version.
RELEASE_DATE = "2026-12-26T00:00:00Z"

#: The release of Consul whose clients, tools and bytes this program works with.
CONSUL_VERSION = "1.21.4"

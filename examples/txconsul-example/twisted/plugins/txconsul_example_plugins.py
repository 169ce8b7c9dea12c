"""Twisted finds plugins by the objects in this module."""

from txconsul_example.counting import CountingTransport
from txconsul_example.sqlite import SQLiteBackend

counting = CountingTransport()
sqlite = SQLiteBackend()

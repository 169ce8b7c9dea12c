"""Starts each program of the shop."""

import logging
import sys

from twisted.internet.task import react
from twisted.logger import STDLibLogObserver, globalLogBeginner

from txconsul.client import Client


def run(main):
    """Run main(reactor, client, *arguments) until SIGTERM or Ctrl-C."""
    logging.basicConfig()
    globalLogBeginner.beginLoggingTo([STDLibLogObserver()], redirectStandardIO=False)
    react(main, [Client(), *sys.argv[1:]])

"""Starts and stops each program of the shop."""

import logging
import sys
from contextlib import suppress

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater, react
from twisted.logger import STDLibLogObserver, globalLogBeginner

from txconsul.client import Client


def run(main):
    """Run main(reactor, client, *arguments). SIGTERM and Ctrl-C cancel it, and wait until it has cleaned up."""

    async def run_with_client(reactor):
        with suppress(CancelledError):
            await deferLater(reactor, 0)  # until the reactor runs and handles signals
            async with Client() as client:
                await main(reactor, client, *sys.argv[1:])

    def start(reactor):
        def stop():
            running.cancel()
            return running

        running = Deferred.fromCoroutine(run_with_client(reactor))
        reactor.addSystemEventTrigger("before", "shutdown", stop)
        return running

    logging.basicConfig()
    globalLogBeginner.beginLoggingTo([STDLibLogObserver()], redirectStandardIO=False)
    react(start)

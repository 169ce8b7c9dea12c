"""The base of protocol factories that wrap another one."""

from twisted.internet.interfaces import IProtocolFactory


class FactoryWrapper:
    """Starts and stops the wrapped factory. Subclasses add C{buildProtocol}."""

    def __init__(self, factory: IProtocolFactory) -> None:
        self._factory = factory

    def doStart(self) -> None:
        self._factory.doStart()

    def doStop(self) -> None:
        self._factory.doStop()

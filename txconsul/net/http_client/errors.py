"""The error of all HTTP clients."""


class TransportFailed(Exception):
    """There is no complete HTTP response; the message is only the cause, such as C{EOF}."""

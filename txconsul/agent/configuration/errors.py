"""The error for a configuration that cannot be used."""

from txconsul.errors import ConfigurationError

__all__ = ["ConfigurationError"]

"""The transports that come with txconsul."""

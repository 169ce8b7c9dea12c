"""The limit that requests in JSON and in msgpack share."""

#: The most values in a request. Each may take two bytes there, a hundred times that in memory, and some microseconds
#: to check. This is enough for a config entry with a hundred thousand intentions.
VALUES_MAX = 500_000

"""The limit that requests and snapshots share."""

#: The most values in a request. Each may take two bytes there, a hundred times that in memory, and some microseconds
#: to check. This is enough for a config entry with a hundred thousand intentions. A server must load what it has
#: stored, so this is also the longest list in a snapshot, and must never become smaller.
VALUES_MAX = 500_000

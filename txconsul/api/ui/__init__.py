"""The web UI: its files in C{web}, and the routes that serve them and its metrics."""

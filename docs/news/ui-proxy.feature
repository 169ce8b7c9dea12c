The web UI works behind a reverse proxy with a path prefix, and browsers keep its files until an upgrade.

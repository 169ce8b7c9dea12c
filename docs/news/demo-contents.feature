The demo has keys, backups, a topology in which web calls db, and a service that listens on a `mesh:` endpoint.

The web UI disables "New key", "Copy…", "New intention" and "New entry" for a token that could write no name, by `POST /v1/txconsul/acl/authorize-any`.

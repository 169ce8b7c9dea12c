The web UI shows and edits the identities, templated policies and binding rules of access control, and lists all that a token allows, by `POST /v1/txconsul/acl/explain`.

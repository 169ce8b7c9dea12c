The web UI says which set of `txconsul apply` manages a key, intention, config entry or ACL object, and warns before a change that would stop its next run.

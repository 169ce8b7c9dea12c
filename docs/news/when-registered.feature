The port of a `mesh:` endpoint has `when_registered()`, whose Deferred fires when the instance can be called.

`intention create -replace` also changes a source of a `service-intentions` entry, such as one that `apply` has written.

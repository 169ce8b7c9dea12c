The manual explains keys, sessions and ACL rules, the tutorial ends on a secured cluster, and the HTTP reference has each route's permission and an example.

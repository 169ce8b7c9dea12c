"""The duties of the leader, each a service that runs only while this server leads."""

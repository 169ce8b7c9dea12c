In a secured cluster, the leader removes a client agent that has been gone for a year. Such a machine needs a new invitation.

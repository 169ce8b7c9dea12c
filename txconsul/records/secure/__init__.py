"""The records of secured clusters: their authority, agents and invitations."""

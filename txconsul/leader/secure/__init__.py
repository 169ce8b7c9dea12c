"""What the leader of a secured cluster does: founding, invitations and the records of agents."""

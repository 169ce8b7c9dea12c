"""The servers' and agents' part of a lockout: finds out whether all have followed the new root of the mesh's CA."""

"""The calls that the mesh has observed: C{intention observed}, and the rehearsals of changes to intentions."""

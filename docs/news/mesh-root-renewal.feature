The leader replaces a root of the mesh that the built-in authority has generated two years before its end, with cross-signing.

"""The streams by which programs in the mesh follow their certificates, rules and instances."""

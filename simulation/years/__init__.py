"""A secured federation with the mesh, through 25 years without an operator."""

Python programs in the mesh and the built-in proxy hold their certificates, intentions and instances, get each change by one connection, and go on while their agent is away.

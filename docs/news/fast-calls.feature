A call from one txconsul agent to another takes a third of the CPU time, and a blocking query takes less memory at the server. Calls to and from Consul and older releases keep their format.

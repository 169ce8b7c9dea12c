HTTP and TCP checks take less CPU time. A run may start up to 50 ms early, together with others.

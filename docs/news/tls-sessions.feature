HTTPS and calls between agents take less CPU time, and HTTPS clients and client agents resume TLS sessions.

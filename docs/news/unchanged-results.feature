Servers send txconsul agents only the rows of a read that differ from its last result, so repeated health, catalog and key listings through a client agent cost much less.

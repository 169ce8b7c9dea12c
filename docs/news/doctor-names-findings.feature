`txconsul doctor` prints the name of each finding, such as `[cut-link]`, under which the documentation lists it.

`txconsul doctor` is short for `txconsul operator doctor`. A mistyped command, flag or setting gets the nearest right one, and `twist txconsul --help` begins with examples.

Commands and agents start faster.

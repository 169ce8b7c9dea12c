A turn of the reactor that takes more than 250 ms is logged with the functions that ran, and counted in `runtime.long_turns`.

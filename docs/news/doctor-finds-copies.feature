The doctor names an agent whose data directory was copied, for as long as the copy runs beside it.

DNS also finds a named port at `NAME.service.PORT.port.consul`.

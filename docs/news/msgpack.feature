The first cached read of a service's health costs less, since subscriptions between txconsul's agents carry msgpack.

A transport can be two functions that wrap endpoints, and plugins can use treq and endpoints on their network, also in simulated time.

txconsul no longer needs the package `h2`.

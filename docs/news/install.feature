`contrib/install` installs and upgrades txconsul as a service of systemd, whose unit now allows port 53, `/run/txconsul` and `/var/log/txconsul`.

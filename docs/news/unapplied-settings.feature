A reload names the changed settings that need a restart: in the output of `txconsul reload`, the log and the doctor.

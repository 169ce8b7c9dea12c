`txconsul migrate check` names the objects of a Consul cluster that would fail or differ. After a restore, `snapshot restore`, the log and the doctor name those that do not work.

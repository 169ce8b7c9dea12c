`txconsul operator datacenter check-promotion` shows what would be lost if a secondary datacenter became the primary, and lists the steps.

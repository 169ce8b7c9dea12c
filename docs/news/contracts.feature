A CA plugin for primary datacenters needs only the methods of `IPrimaryCAProvider`, and passes its whole contract.

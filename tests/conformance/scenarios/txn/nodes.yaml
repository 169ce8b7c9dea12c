title: Node operations in transactions
steps:
- do: PUT /v1/txn
  json:
  - Node: {Verb: set, Node: {Node: rack1, Address: 10.1.1.1, Meta: {rack: r1}, TaggedAddresses: {lan: 10.1.1.1, wan: 198.18.0.1}}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: get, Node: {Node: rack1}}
  save: {idx: /Results/0/Node/ModifyIndex}
- do: GET /v1/catalog/node/rack1
- do: PUT /v1/txn
  body: '[{"Node": {"Verb": "cas", "Node": {"Node": "rack1", "Address": "10.1.1.2", "ModifyIndex": ${idx}}}}]'
- do: PUT /v1/txn
  body: '[{"Node": {"Verb": "cas", "Node": {"Node": "rack1", "Address": "10.1.1.3", "ModifyIndex": ${idx}}}}]'
- do: PUT /v1/txn
  json:
  - Node: {Verb: cas, Node: {Node: rack1, Address: 10.1.1.4}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: cas, Node: {Node: rack2, Address: 10.1.2.1}}
  - Node: {Verb: get, Node: {Node: rack2}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: set, Node: {Node: rack3, ID: 47c1d0b3-6e52-4f8a-b914-2d7a05c3e861, Address: 10.1.3.1}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: get, Node: {ID: 47c1d0b3-6e52-4f8a-b914-2d7a05c3e861}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: set, Node: {Node: rack3-renamed, ID: 47c1d0b3-6e52-4f8a-b914-2d7a05c3e861, Address: 10.1.3.1}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: get, Node: {Node: rack3}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: get, Node: {Node: missing}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: set, Node: {Address: 10.9.9.9}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: set, Node: {Node: noaddress}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: set, Node: {Node: badid, ID: short, Address: 10.9.9.9}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: delete-cas, Node: {Node: rack2, ModifyIndex: 1}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: delete, Node: {Node: rack2}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: delete, Node: {Node: rack2}}
- do: PUT /v1/txn
  json:
  - Node: {Verb: get, Node: {Node: rack1}}
  save: {idx: /Results/0/Node/ModifyIndex}
- do: PUT /v1/txn
  body: '[{"Node": {"Verb": "delete-cas", "Node": {"Node": "rack1", "ModifyIndex": ${idx}}}}]'
- do: GET /v1/catalog/nodes?filter=Node+matches+rack

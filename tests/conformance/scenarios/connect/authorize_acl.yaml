title: Authorisation under ACLs needs service:write on the target, and denies by default
config: {acl: {enabled: true, default_policy: deny, tokens: {initial_management: 5b1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a11}}}
steps:
- do: GET /v1/connect/ca/roots
  until: {status: 200, /TrustDomain: "~consul", /Roots#: 1}
  save: {td: /TrustDomain}
  ignore: [/body/Roots/*/SerialNumber]
- do: POST /v1/agent/connect/authorize
  json: {Target: db, ClientCertURI: "spiffe://${td}/ns/default/dc/dc1/svc/web"}
- do: POST /v1/agent/connect/authorize
  headers: {X-Consul-Token: 5b1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a11}
  json: {Target: db, ClientCertURI: "spiffe://${td}/ns/default/dc/dc1/svc/web"}
- do: PUT /v1/acl/policy
  ignore: [/body/Hash]
  headers: {X-Consul-Token: 5b1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a11}
  json: {Name: db-write, Rules: 'service "db" { policy = "write" }'}
- do: PUT /v1/acl/token
  headers: {X-Consul-Token: 5b1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a11}
  json: {Policies: [{Name: db-write}], SecretID: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}
  ignore: [/body/Hash]
- do: POST /v1/agent/connect/authorize
  headers: {X-Consul-Token: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}
  json: {Target: db, ClientCertURI: "spiffe://${td}/ns/default/dc/dc1/svc/web"}
- do: PUT /v1/connect/intentions/exact?source=web&destination=db
  headers: {X-Consul-Token: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}
  json: {Action: allow}
- do: PUT /v1/connect/intentions/exact?source=web&destination=db
  headers: {X-Consul-Token: 5b1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a11}
  json: {Action: allow}
- do: POST /v1/agent/connect/authorize
  headers: {X-Consul-Token: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}
  json: {Target: db, ClientCertURI: "spiffe://${td}/ns/default/dc/dc1/svc/web"}
  until: {/Authorized: true}
- do: POST /v1/agent/connect/authorize
  headers: {X-Consul-Token: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}
  json: {Target: mail, ClientCertURI: "spiffe://${td}/ns/default/dc/dc1/svc/web"}
- do: GET /v1/agent/connect/ca/leaf/db
  headers: {X-Consul-Token: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}
  ignore: [/body/SerialNumber]
- do: GET /v1/agent/connect/ca/leaf/web
  headers: {X-Consul-Token: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}
  ignore: [/body/SerialNumber]
- do: GET /v1/agent/connect/ca/leaf/cart
  ignore: [/body/SerialNumber]
- do: GET /v1/connect/ca/configuration
- do: GET /v1/connect/ca/configuration
  headers: {X-Consul-Token: 5b1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a11}
- do: PUT /v1/connect/ca/configuration
  json: {Provider: consul, Config: {}}
- do: GET /v1/connect/intentions
  ignore: [/body/*/Hash]
- do: GET /v1/connect/intentions
  headers: {X-Consul-Token: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}
  ignore: [/body/*/Hash]
- do: GET /v1/connect/intentions/check?source=web&destination=db
- do: GET /v1/connect/intentions/check?source=cart&destination=db
  headers: {X-Consul-Token: 6c1c0a52-0b8f-4f0b-9d0a-7f2f1f6f0a22}

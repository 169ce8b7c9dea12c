# The service account that the auth method "kubernetes" uses to check the tokens of others:
# kubectl apply -f contrib/kubernetes-login.yaml
# The binding at the end must name the account's namespace, so the account is always made in "default", whichever
# namespace kubectl uses. For another one, change all three lines with "namespace: default".
apiVersion: v1
kind: ServiceAccount
metadata:
  name: txconsul-login
  namespace: default
---
# Its token, which does not expire.
apiVersion: v1
kind: Secret
metadata:
  name: txconsul-login
  namespace: default
  annotations: {kubernetes.io/service-account.name: txconsul-login}
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: txconsul-login
rules:
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  # An annotation can have the name of the account's service.
  - {apiGroups: [""], resources: [serviceaccounts], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: txconsul-login
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: txconsul-login}
subjects:
  - {kind: ServiceAccount, name: txconsul-login, namespace: default}

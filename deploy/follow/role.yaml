# One bootstrap address for both clusters of a pair: docs/guide/one-address.md
# follower.yaml runs truemirror follow as this service account, which may change only the Service kafka.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: truemirror-follow
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: truemirror-follow
rules:
  - apiGroups: [""]
    resources: [services]
    resourceNames: [kafka]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: truemirror-follow
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: truemirror-follow
subjects:
  - kind: ServiceAccount
    name: truemirror-follow

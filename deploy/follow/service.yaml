# One bootstrap address for both clusters of a pair: docs/guide/one-address.md
# Run truemirror follow with point-service as this service account, and keep its state file on a persistent volume.
apiVersion: v1
kind: Service
metadata:
  name: kafka
spec:
  type: ExternalName
  # point-service changes this field, so do not let a deployment tool revert it.
  externalName: kafka-east.example.org
---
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

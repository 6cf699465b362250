# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# Only truemirror reaches the listener. Only the namespace of Prometheus reaches the metrics. The network plugin of the cluster must
# enforce policies. Operators use "kubectl exec".
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: truemirror
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: truemirror
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: truemirror
      ports:
        - port: listener
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: "monitoring"
      ports:
        - port: http

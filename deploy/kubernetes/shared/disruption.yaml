# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# A node that is drained waits until the last moved process is ready. The others copy its partitions meanwhile.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: truemirror
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: truemirror

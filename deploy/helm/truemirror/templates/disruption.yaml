# A node that is drained waits until the last moved process is ready. The others copy its partitions meanwhile.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "truemirror.labels" . | nindent 6 }}

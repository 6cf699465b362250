{{- if .Values.networkPolicy.enabled -}}
# Only truemirror reaches the listener. Only the namespace of Prometheus reaches the metrics. The network plugin of the cluster must
# enforce policies. Operators use "kubectl exec".
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
spec:
  podSelector:
    matchLabels:
      {{- include "truemirror.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "truemirror.labels" . | nindent 14 }}
      ports:
        - port: listener
    {{- with .Values.networkPolicy.monitoringNamespace }}
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ quote . }}
      ports:
        - port: http
    {{- end }}
    {{- $port := include "truemirror.takeoverPort" . }}
    {{- if and $port .Values.networkPolicy.brokers }}
    - from:
        {{- toYaml .Values.networkPolicy.brokers | nindent 8 }}
      ports:
        - port: {{ $port }}
    {{- else if and $port (not .Values.networkPolicy.extraIngress) }}
    {{- fail "networkPolicy.brokers is missing: the brokers must reach the port of the takeover" }}
    {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

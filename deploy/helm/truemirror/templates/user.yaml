{{- $strimzi := .Values.strimzi }}
{{- if $strimzi.cluster -}}
# truemirror's user, with the permissions that `truemirror check --grants --strimzi` prints: docs/reference/permissions.md.
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata:
  name: {{ .Release.Name }}
  labels:
    strimzi.io/cluster: {{ quote $strimzi.cluster }}
spec:
  authentication:
    type: {{ $strimzi.authentication }}
  authorization:
    type: simple
    acls:
      {{- include "truemirror.acls" . | trim | nindent 6 }}
      {{- with $strimzi.extraAcls }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- end }}

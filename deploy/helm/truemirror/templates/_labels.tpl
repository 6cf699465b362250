{{/* The labels of all resources, and the selector of the pods. */}}
{{- define "truemirror.labels" -}}
app.kubernetes.io/name: truemirror
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

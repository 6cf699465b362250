apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  truemirror.toml: |
    {{- range print (include "truemirror.processTables" .) (include "truemirror.mirrorTables" .) | trim | splitList "\n" }}
{{ if . }}    {{ . }}{{ end }}
    {{- end }}

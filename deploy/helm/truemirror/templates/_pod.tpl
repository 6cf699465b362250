{{/* The parts that the processes share with the check before an upgrade. */}}

{{/* The image of the container. */}}
{{- define "truemirror.image" }}
{{- $repository := required "image.repository is missing: build the Dockerfile, push the image and name it" $.Values.image.repository }}
image: {{ printf "%s:%s" $repository ($.Values.image.tag | default $.Chart.AppVersion) | quote }}
{{- with $.Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}

{{/* The rights and the resources of the container. */}}
{{- define "truemirror.containerLimits" }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
resources:
  {{- toYaml $.Values.resources | nindent 2 }}
{{- end }}

{{/* The variables of the container, as a JSON list. */}}
{{- define "truemirror.env" }}
{{- $env := $.Values.env | default list }}
{{- with $.Values.site }}
{{- $env = prepend $env (dict "name" "TRUEMIRROR_SITE" "value" .) }}
{{- end }}
{{- if include "truemirror.takeoverPort" $ }}
{{- $env = prepend $env (dict "name" "TRUEMIRROR_HOST" "valueFrom" (dict "fieldRef" (dict "fieldPath" "status.podIP"))) }}
{{- end }}
{{- toJson $env }}
{{- end }}

{{/* The entries of volumeMounts. */}}
{{- define "truemirror.mounts" }}
{{- range $directory, $_ := include "truemirror.secrets" $ | fromJson }}
{{- if eq $directory "configuration" }}
{{- fail "secrets.configuration has the name of the volume of truemirror.toml: choose another name" }}
{{- end }}
- name: {{ $directory }}
  mountPath: /etc/truemirror-{{ $directory }}
  readOnly: true
{{- end }}
# Not a file of its own (subPath): truemirror would never see a change.
- name: configuration
  mountPath: /etc/truemirror
  readOnly: true
{{- end }}

{{/* The volumes of the value secrets. */}}
{{- define "truemirror.secretVolumes" }}
{{- range $directory, $secrets := include "truemirror.secrets" $ | fromJson }}
- name: {{ $directory }}
  {{- if kindIs "string" $secrets }}
  secret:
    secretName: {{ $secrets | quote }}
    defaultMode: 0440
  {{- else }}
  projected:
    defaultMode: 0440
    sources:
      {{- range $secrets }}
      - secret:
          name: {{ .name | quote }}
          {{- with .keys }}
          items:
            {{- range . }}
            - {key: {{ quote . }}, path: {{ quote . }}}
            {{- end }}
          {{- end }}
      {{- end }}
  {{- end }}
{{- end }}
{{- end }}

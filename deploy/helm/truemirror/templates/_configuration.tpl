{{/*
A table and its subtables as TOML. Takes header, path and table.
Helm's toToml writes the number 1 of a values file as 1.0, which truemirror refuses. A JSON text, number or boolean is TOML too.
*/}}
{{- define "truemirror.table" }}

{{ .header }}
{{- range $key, $value := .table }}
{{- if kindIs "slice" $value }}
{{ $key }} = [{{ range $index, $item := $value }}{{ if $index }}, {{ end }}{{ toRawJson $item }}{{ end }}]
{{- else if not (or (kindIs "map" $value) (kindIs "invalid" $value)) }}
{{ $key }} = {{ toRawJson $value }}
{{- end }}
{{- end }}
{{- range $key, $value := .table }}
{{- if and (kindIs "map" $value) $value }}
{{- $path := printf "%s.%s" $.path $key }}
{{- include "truemirror.table" (dict "header" (printf "[%s]" $path) "path" $path "table" $value) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The tables that a process reads only at its start. */}}
{{- define "truemirror.processTables" }}
{{- if not .Values.destination.bootstrap_servers }}
{{- fail "destination.bootstrap_servers is missing: name the brokers of the destination" }}
{{- end }}
{{- include "truemirror.table" (dict "header" "[destination]" "path" "destination" "table" .Values.destination) }}
{{- if and .Values.config.site (not .Values.site) }}
{{- fail "config.site needs the value site: name the cluster beside this release" }}
{{- end }}
{{- if and .Values.site (not (hasKey .Values.config "site")) }}
{{- include "truemirror.table" (dict "header" "[site]" "path" "site" "table" dict) }}
{{- end }}
{{- range $name, $table := include "truemirror.config" . | fromJson }}
{{- if has $name (list "destination" "mirror" "mirrors") }}
{{- fail (printf "config.%s is not allowed: use the values destination and mirrors" $name) }}
{{- end }}
{{- include "truemirror.table" (dict "header" (printf "[%s]" $name) "path" $name "table" $table) }}
{{- end }}
{{- end }}

{{/* The [[mirror]] tables. */}}
{{- define "truemirror.mirrorTables" }}
{{- if not (compact (values (.Values.mirrors | default dict))) }}
{{- fail "mirrors is empty: name a mirror with source.bootstrap_servers and topics.include" }}
{{- end }}
{{- range $name, $mirror := .Values.mirrors }}
{{- if $mirror }}
{{- if not ($mirror.source).bootstrap_servers }}
{{- fail (printf "mirrors.%s.source.bootstrap_servers is missing: name the brokers of the source" $name) }}
{{- end }}
{{- if not ($mirror.topics).include }}
{{- fail (printf "mirrors.%s.topics.include is missing: name the topics to mirror" $name) }}
{{- end }}
{{- $defaults := dict "name" $name }}
{{- /* Strimzi's User Operator would remove the deny ACLs of its users every two minutes. */}}
{{- if and $.Values.strimzi.cluster (or $.Values.site (eq $.Values.strimzi.side "destination")) }}
{{- $_ := set $defaults "policy" (dict "fence_standby" false) }}
{{- end }}
{{- $table := mergeOverwrite $defaults (deepCopy $mirror) }}
{{- include "truemirror.table" (dict "header" "[[mirror]]" "path" "mirror" "table" $table) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The data of a ConfigMap with the file. */}}
{{- define "truemirror.data" }}
  truemirror.toml: |
    {{- range print (include "truemirror.processTables" .) (include "truemirror.mirrorTables" .) | trim | splitList "\n" }}
{{ if . }}    {{ . }}{{ end }}
    {{- end }}
{{- end }}

{{/* The port of config.listener or config.http. */}}
{{- define "truemirror.port" }}
{{- .bind | splitList ":" | last }}
{{- end }}

{{/* The port of the takeover table of this site; empty without this table. */}}
{{- define "truemirror.takeoverPort" }}
{{- $isDestination := has .Values.site (list "" .Values.destination.name) }}
{{- $shared := ternary (.Values.destination.takeover | default dict) dict $isDestination }}
{{- with merge dict (dig "site" .Values.site "destination" "takeover" dict .Values.config) $shared }}
{{- if not (regexMatch `^(0\.0\.0\.0|\[::\]):[0-9]+$` (.bind | default "")) }}
{{- fail "takeover.bind must be 0.0.0.0:PORT, because a pod gets its address only when it starts" }}
{{- end }}
{{- include "truemirror.port" . }}
{{- end }}
{{- end }}

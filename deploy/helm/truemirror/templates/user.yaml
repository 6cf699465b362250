{{- $strimzi := .Values.strimzi }}
{{- if $strimzi.cluster }}
{{- $isSource := and (eq $strimzi.side "source") (not .Values.site) }}
{{- $topics := list }}
{{- $rescues := false }}
{{- $repairs := false }}
{{- $cluster := ternary (list "Describe") (list "Alter" "DescribeConfigs") $isSource }}
{{- range compact (values (.Values.mirrors | default dict)) }}
{{- $include := dig "topics" "include" list . }}
{{- $topics = concat $topics (ternary (list $include) $include (kindIs "string" $include)) }}
{{- if ne (dig "policy" "on_divergence" (ternary "fail" "recreate" (not $.Values.site)) .) "fail" }}
{{- $repairs = not $isSource }}
{{- if dig "policy" "rescue" true . }}
{{- $rescues = not $isSource }}
{{- end }}
{{- end }}
{{- if dig "quotas" "sync" false . }}
{{- $cluster = append $cluster (ternary "DescribeConfigs" "AlterConfigs" $isSource) }}
{{- end }}
{{- end }}
{{- $onTopics := ternary "Read, Describe, DescribeConfigs" "Create, Write, Read, Delete, Describe, Alter, AlterConfigs, DescribeConfigs" $isSource -}}
# The user of truemirror at the {{ $strimzi.side }}, with the rights that its mirrors need: docs/reference/permissions.md.
{{- if not $isSource }} From Kafka 3.8 on.{{ end }}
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
      {{- range $strimzi.topics | default $topics | uniq | sortAlpha }}
      {{- if not (regexMatch `^([A-Za-z0-9._-]|\\\.)*(\.\*)?$` .) }}
      {{- fail (printf "no ACL can express the topic pattern %s: list the topics in strimzi.topics, each as NAME or PREFIX.*" .) }}
      {{- end }}
      {{- $name := trimSuffix ".*" . | replace `\.` "." }}
      {{- if and $name (hasSuffix ".*" .) }}
      - resource: {type: topic, name: {{ quote $name }}, patternType: prefix}
      {{- else }}
      - resource: {type: topic, name: {{ $name | default "*" | quote }}}
      {{- end }}
        operations: [{{ $onTopics }}]
      {{- if and $rescues (not (hasSuffix ".*" .)) }}
      - resource: {type: topic, name: {{ printf "%s.diverged." $name | quote }}, patternType: prefix}
        operations: [Create, Write, Read, Describe]
      {{- end }}
      {{- end }}
      - resource: {type: topic, name: {{ dig "state" "topic" "__mirror_state" .Values.config | quote }}}
        operations: [{{ ternary "Read, Describe" "Create, Write, Read, Describe, DescribeConfigs" $isSource }}]
      - resource: {type: group, name: "*"}
        operations: [{{ ternary "Describe, DescribeConfigs" "Read, DescribeConfigs, AlterConfigs" $isSource }}{{ if .Values.site }}, Delete{{ end }}]
      {{- if $repairs }}
      - resource: {type: transactionalId, name: "*"}
        operations: [Describe]
      {{- end }}
      {{- if .Values.site }}
      - resource: {type: topic, name: __truemirror_replays}
        operations: [Create, Write, Read, Describe]
      - resource: {type: transactionalId, name: truemirror-replay-, patternType: prefix}
        operations: [Write]
      {{- end }}
      {{- with $cluster }}
      - resource: {type: cluster}
        operations: [{{ uniq . | sortAlpha | join ", " }}]
      {{- end }}
      {{- with $strimzi.extraAcls }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- end }}

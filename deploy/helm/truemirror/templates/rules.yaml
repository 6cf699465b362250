{{- $settings := .Values.prometheusRule | default dict }}
{{- if $settings.enabled }}
{{- if not (or $settings.selector .Values.serviceMonitor.enabled) }}
{{- fail "the rules would find no metrics: set serviceMonitor.enabled, or name the labels of the pods' metrics in prometheusRule.selector" }}
{{- end }}
{{- /* Each rule sees only this release. Otherwise two releases would raise each alert twice, and one would hide the death of the other. */}}
{{- $selector := $settings.selector | default (printf "job=%q, namespace=%q" .Release.Name .Release.Namespace) }}
{{- $group := first (.Files.Get "files/alerts.yml" | fromYaml).groups }}
{{- $unknown := $settings.disabled | default list }}
{{- $rules := list }}
{{- range $rule := $group.rules }}
  {{- $unknown = without $unknown $rule.alert }}
  {{- if not (has $rule.alert ($settings.disabled | default list)) }}
    {{- $expr := replace `{job=~".*truemirror.*"}` "" $rule.expr }}
    {{- $expr = regexReplaceAll `\b(up|truemirror_\w+)\b` $expr "${1}{}" | replace "{}{" (printf "{%s, " $selector) | replace "{}" (printf "{%s}" $selector) }}
    {{- $rules = append $rules (mergeOverwrite $rule (dict "expr" $expr)) }}
  {{- end }}
{{- end }}
{{- with $unknown }}
{{- fail (printf "prometheusRule.disabled: there is no alert %s; docs/runbook/alerts.md has the names" (first .)) }}
{{- end -}}
# Needs the Prometheus operator.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "truemirror.labels" . | nindent 4 }}
    {{- with $settings.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    - name: {{ $group.name }}
      rules:
        {{- toYaml $rules | nindent 8 }}
{{- end }}

{{- /* Argo CD runs such hooks also before the first installation, when Strimzi's Secret does not exist. It never sets IsUpgrade. */}}
{{- if and .Values.checkBeforeUpgrade .Release.IsUpgrade }}
{{- $name := printf "%s-check" .Release.Name }}
{{- /* A new ServiceAccount of the chart is created only after the hooks. */}}
{{- $account := .Values.serviceAccount.name | default (ternary .Release.Name "" .Values.serviceAccount.create) }}
{{- if and .Values.serviceAccount.create (not (lookup "v1" "ServiceAccount" .Release.Namespace $account)) }}
{{- $account = "" }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  {{- include "truemirror.data" . }}
---
# Tests the new file, image and Secrets before a working pod is replaced. A failed Job stays for its log.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Without its image or a Secret the pod never starts.
  activeDeadlineSeconds: 240
  template:
    metadata:
      # The Service must not select this pod, and the sidecar of a mesh would keep it from ending.
      labels:
        {{- merge (dict "app.kubernetes.io/name" "truemirror-check" "sidecar.istio.io/inject" "false") (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict "linkerd.io/inject" "disabled") (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- $fields := pick .Values "imagePullSecrets" "nodeSelector" "priorityClassName" "tolerations" }}
      {{- $affinity := pick (.Values.affinity | default dict) "nodeAffinity" }}
      {{- range $field, $value := merge (dict "affinity" $affinity "securityContext" .Values.podSecurityContext "serviceAccountName" $account) $fields }}
      {{- if $value }}
      {{- dict $field $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      containers:
        - name: check
          {{- include "truemirror.image" . | trim | nindent 10 }}
          args: [check, --offline]
          env: {{ include "truemirror.env" . }}
          {{- include "truemirror.containerLimits" . | trim | nindent 10 }}
          volumeMounts:
            {{- include "truemirror.mounts" . | trim | nindent 12 }}
      volumes:
        {{- with include "truemirror.secretVolumes" . }}
        {{- trim . | nindent 8 }}
        {{- end }}
        - name: configuration
          configMap:
            name: {{ $name }}
{{- end }}

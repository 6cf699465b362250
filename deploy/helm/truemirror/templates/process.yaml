{{- $values := .Values }}
{{- $brokers := $values.besideBrokers }}
{{- if include "truemirror.hasSeveralPods" . }}
{{- if or (hasKey $values.destination "broker_id") (dig "group" "member_id" "" $values.config) ($values.config.listener).advertised }}
{{- fail "several pods cannot share destination.broker_id, config.group.member_id or config.listener.advertised: remove these values" }}
{{- end }}
{{- end }}
{{- if and $brokers.pods (gt (int $values.replicas) 1) }}
{{- fail "replicas is above 1, but besideBrokers.pods gives each broker one pod: remove one of both values" }}
{{- end }}
{{- /* A StatefulSet for each broker, or a single one with an empty id. */}}
{{- range $id, $brokerPod := $brokers.pods | default (dict "" "") }}
{{- $name := list $.Release.Name $id | compact | join "-" }}
{{- $host := printf "%s-%d.%s.%s.svc.%s" $name (max 0 (sub $values.replicas 1)) $.Release.Name $.Release.Namespace $values.clusterDomain }}
{{- if gt (len $host) 64 }}
{{- fail (printf "the host name %s has more than 64 characters, so its pod cannot start: choose a shorter name of the release" $host) }}
{{- end }}
{{- $labels := include "truemirror.labels" $ }}
{{- $affinity := deepCopy ($values.affinity | default dict) }}
{{- $env := include "truemirror.env" $ | fromJsonArray }}
{{- if $id }}
{{- $labels = printf "%s\ntruemirror/broker: %q" $labels $id }}
{{- $env = prepend $env (dict "name" "TRUEMIRROR_BROKER_ID" "value" $id) }}
{{- /* Not matchLabels: kustomize would add the label above to them. */}}
{{- $expression := dict "key" $brokers.label "operator" "In" "values" (list $brokerPod) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchExpressions" (list $expression)) }}
{{- with $brokers.namespace }}
{{- $_ := set $term "namespaces" (list .) }}
{{- end }}
{{- $rule := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $terms := prepend (dig "podAffinity" $rule list $affinity) $term }}
{{- $affinity = mergeOverwrite $affinity (dict "podAffinity" (dict $rule $terms)) }}
{{- end }}
---
# A process of truemirror keeps nothing on disk: its state is at the destination.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  # Gives the pod a name that the other processes can resolve.
  serviceName: {{ $.Release.Name }}
  replicas: {{ $values.replicas }}
  podManagementPolicy: {{ $values.podManagementPolicy }}
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
        {{- with $values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/process-tables: {{ include "truemirror.processTables" $ | sha256sum | quote }}
        {{- with $values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      # truemirror tells the other processes its host name.
      setHostnameAsFQDN: true
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A normal stop takes less than 10 s.
      terminationGracePeriodSeconds: 15
      {{- $account := $values.serviceAccount.name | default (ternary $.Release.Name "" $values.serviceAccount.create) }}
      {{- $fields := pick $values "imagePullSecrets" "nodeSelector" "priorityClassName" "tolerations" }}
      {{- range $field, $value := merge (dict "affinity" $affinity "securityContext" $values.podSecurityContext "serviceAccountName" $account) $fields }}
      {{- if $value }}
      {{- dict $field $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      containers:
        - name: truemirror
          {{- include "truemirror.image" $ | trim | nindent 10 }}
          args: [run]
          {{- with $env }}
          env:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - name: listener
              containerPort: {{ include "truemirror.listenerPort" $ }}
            - name: http
              containerPort: {{ include "truemirror.port" $values.config.http }}
          {{- include "truemirror.containerLimits" $ | trim | nindent 10 }}
          {{- $request := "port: http" }}
          {{- if $values.config.http.tls }}
          {{- $request = "port: http\nscheme: HTTPS" }}
          {{- end }}
          startupProbe:
            httpGet:
              path: /livez
              {{- $request | nindent 14 }}
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet:
              path: /livez
              {{- $request | nindent 14 }}
            timeoutSeconds: 5
          # Not ready: it cannot work. The Service has the addresses of such processes, too.
          readinessProbe:
            httpGet:
              path: /readyz
              {{- $request | nindent 14 }}
            timeoutSeconds: 5
          volumeMounts:
            {{- include "truemirror.mounts" $ | trim | nindent 12 }}
      volumes:
        {{- with include "truemirror.secretVolumes" $ }}
        {{- trim . | nindent 8 }}
        {{- end }}
        - name: configuration
          configMap:
            name: {{ $.Release.Name }}
{{- end }}

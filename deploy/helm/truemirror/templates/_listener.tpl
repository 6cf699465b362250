{{/* Secures the listener, through which a caller can fail over. */}}

{{/* Not empty if the release has more than one pod. */}}
{{- define "truemirror.hasSeveralPods" }}
{{- if gt (max (len (.Values.besideBrokers.pods | default dict)) .Values.replicas) 1 }}true{{ end }}
{{- end }}

{{/* config.listener as the values give it for this site, with its default address. As JSON. */}}
{{- define "truemirror.listener" }}
{{- $ofSite := dig "site" .Values.site "listener" dict .Values.config }}
{{- $listener := merge dict $ofSite (.Values.config.listener | default dict) }}
{{- $isCalled := or (include "truemirror.hasSeveralPods" .) $listener.tls $listener.insecure $listener.advertised }}
{{- merge $listener (dict "bind" (ternary "127.0.0.1:9494" "0.0.0.0:9494" (not $isCalled))) | toJson }}
{{- end }}

{{/* The port of the listener. */}}
{{- define "truemirror.listenerPort" }}
{{- include "truemirror.listener" . | fromJson | include "truemirror.port" }}
{{- end }}

{{/* Not empty if other pods can reach the listener, and the values neither secure it nor declare it insecure. */}}
{{- define "truemirror.needsCertificates" }}
{{- $listener := include "truemirror.listener" . | fromJson }}
{{- if not (or $listener.tls $listener.insecure (regexMatch `^(127\.|\[::1\])` $listener.bind)) }}true{{ end }}
{{- end }}

{{/* The value config, with the address and the TLS settings that it leaves to the chart. As JSON. */}}
{{- define "truemirror.config" }}
{{- $defaults := dict "listener" (pick (include "truemirror.listener" . | fromJson) "bind") }}
{{- if include "truemirror.needsCertificates" . }}
{{- $identity := dict "cert_file" "/etc/truemirror-listener/tls.crt" "key_file" "/etc/truemirror-listener/tls.key" }}
{{- $ca := "/etc/truemirror-listener/ca.crt" }}
{{- $_ := set $defaults.listener "tls" (merge (dict "client_ca_file" $ca) $identity) }}
{{- $_ := set $defaults "peers" (dict "security" (merge (dict "protocol" "SSL" "ca_file" $ca) $identity)) }}
{{- end }}
{{- mergeOverwrite $defaults (deepCopy .Values.config) | toJson }}
{{- end }}

{{/* The value secrets, with the Secret of the certificates if the pods need them. As JSON. */}}
{{- define "truemirror.secrets" }}
{{- $secrets := deepCopy (.Values.secrets | default dict) }}
{{- if and (include "truemirror.needsCertificates" .) (not $secrets.listener) }}
{{- $_ := set $secrets "listener" (printf "%s-listener" .Release.Name) }}
{{- end }}
{{- toJson $secrets }}
{{- end }}

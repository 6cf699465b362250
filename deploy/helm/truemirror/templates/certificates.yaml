{{- /*
Creates the certificates of the pods once. As a hook, the Secret is not among the release's manifests, so upgrades and rollbacks keep it.
Without a cluster, as in `helm template`, lookup finds not even an empty list, and no key is rendered.
*/}}
{{- $name := printf "%s-listener" .Release.Name }}
{{- $isNeeded := and (include "truemirror.needsCertificates" .) (not (.Values.secrets).listener) }}
{{- if and $isNeeded (lookup "v1" "Secret" .Release.Namespace "") (not (lookup "v1" "Secret" .Release.Namespace $name)) }}
{{- $days := 3650 }}
{{- $pods := printf "*.%s.%s.svc.%s" .Release.Name .Release.Namespace .Values.clusterDomain }}
{{- $ca := genCA (printf "%s CA" .Release.Name) $days }}
{{- $certificate := genSignedCert .Release.Name (list "127.0.0.1") (list $pods "localhost") $days $ca -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
type: kubernetes.io/tls
data:
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}

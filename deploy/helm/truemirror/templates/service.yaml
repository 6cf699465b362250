# The names of the processes. They call each other directly, and each needs its name before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "truemirror.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "truemirror.labels" . | nindent 4 }}
  ports:
    - name: listener
      port: {{ include "truemirror.listenerPort" . }}
      targetPort: listener
    - name: http
      port: {{ include "truemirror.port" .Values.config.http }}
      targetPort: http

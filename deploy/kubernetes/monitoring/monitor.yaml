# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# Needs the Prometheus operator.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: truemirror
  labels:
    app.kubernetes.io/name: truemirror
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: truemirror
  endpoints:
    - port: http
      interval: 15s

# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# The names of the processes. They call each other directly, and each needs its name before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: truemirror
  labels:
    app.kubernetes.io/name: truemirror
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: truemirror
  ports:
    - name: listener
      port: 9494
      targetPort: listener
    - name: http
      port: 9495
      targetPort: http

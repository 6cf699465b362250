# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# A process of truemirror keeps nothing on disk: its state is at the destination.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: truemirror
  labels:
    app.kubernetes.io/name: truemirror
spec:
  # Gives the pod a name that the other processes can resolve.
  serviceName: truemirror
  replicas: 1
  podManagementPolicy: OrderedReady
  selector:
    matchLabels:
      app.kubernetes.io/name: truemirror
  template:
    metadata:
      labels:
        app.kubernetes.io/name: truemirror
    spec:
      # truemirror tells the other processes its host name.
      setHostnameAsFQDN: true
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A normal stop takes less than 10 s.
      terminationGracePeriodSeconds: 15
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: truemirror
          image: "truemirror:0.8.0"
          args: [run]
          ports:
            - name: listener
              containerPort: 9494
            - name: http
              containerPort: 9495
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 768Mi
            requests:
              cpu: 250m
              memory: 128Mi
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            timeoutSeconds: 5
          # Not ready: it cannot work. The Service has the addresses of such processes, too.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            timeoutSeconds: 5
          volumeMounts:
            # Not a file of its own (subPath): truemirror would never see a change.
            - name: configuration
              mountPath: /etc/truemirror
              readOnly: true
      volumes:
        - name: configuration
          configMap:
            name: truemirror

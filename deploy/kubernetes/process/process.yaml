# One process of truemirror. It keeps nothing on disk: its state is at the destination.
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
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # Lets the process read the secrets.
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: truemirror
          # Build it from the Dockerfile, and name your registry under images in your kustomization.yaml.
          image: truemirror:0.2.0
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
          # limits.memory (48 MiB) bounds the records in flight. Connections, topics and groups need the rest.
          resources:
            requests:
              cpu: 250m
              memory: 128Mi
            limits:
              memory: 512Mi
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

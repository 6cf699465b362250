# Runs truemirror follow, which points the Service kafka to the active cluster: docs/guide/one-address.md
# Build the image from the Dockerfile in this directory, change the URLs and the hosts below, and run:
#
#   kubectl create secret generic truemirror-follow --from-file=east-token --from-file=west-token --from-file=ca.crt
#   kubectl create service externalname kafka --external-name kafka-east.example.org
#   kubectl apply -f role.yaml -f follower.yaml
#
# Keep the Service out of every manifest. Applying one would point it back to the cluster that the manifest names.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: truemirror-follow
spec:
  replicas: 1
  # Two followers must not share the state file.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: truemirror-follow
  template:
    metadata:
      labels:
        app.kubernetes.io/name: truemirror-follow
    spec:
      serviceAccountName: truemirror-follow
      # Gives the pod an init process, which reaps the children of a killed command.
      shareProcessNamespace: true
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: follow
          image: truemirror-follow
          # Without a registry, use the image on the node.
          imagePullPolicy: IfNotPresent
          args:
            - follow
            - --url=https://truemirror-east.example.org:9495
            - --token-file=/etc/truemirror/east-token
            - --url=https://truemirror-west.example.org:9495
            - --token-file=/etc/truemirror/west-token
            - --ca-file=/etc/truemirror/ca.crt
            - --state-file=/var/lib/truemirror-follow/state.json
            - --
            - point-service
            - kafka
            - east=kafka-east.example.org
            - west=kafka-west.example.org
          env:
            # kubectl keeps its cache there.
            - name: HOME
              value: /tmp
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
          volumeMounts:
            - name: secrets
              mountPath: /etc/truemirror
              readOnly: true
            - name: state
              mountPath: /var/lib/truemirror-follow
            - name: cache
              mountPath: /tmp
      volumes:
        - name: secrets
          secret:
            secretName: truemirror-follow
        - name: state
          persistentVolumeClaim:
            claimName: truemirror-follow
        - name: cache
          emptyDir: {}
---
# Without its state file, a restarted follower could believe a site whose information is outdated.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: truemirror-follow
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi

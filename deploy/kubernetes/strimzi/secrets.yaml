# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# Adds the certificates of both clusters to each process. The operators renew them, and truemirror reads changed files.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: truemirror
spec:
  template:
    spec:
      containers:
        - name: truemirror
          volumeMounts:
            - name: destination
              mountPath: /etc/truemirror-destination
              readOnly: true
            - name: listener
              mountPath: /etc/truemirror-listener
              readOnly: true
            - name: source
              mountPath: /etc/truemirror-source
              readOnly: true
            # Not a file of its own (subPath): truemirror would never see a change.
            - name: configuration
              mountPath: /etc/truemirror
              readOnly: true
      volumes:
        - name: destination
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: "west-cluster-ca-cert"
                  items:
                    - {key: "ca.crt", path: "ca.crt"}
              - secret:
                  name: "truemirror"
                  items:
                    - {key: "user.crt", path: "user.crt"}
                    - {key: "user.key", path: "user.key"}
        - name: listener
          secret:
            secretName: "truemirror-listener"
            defaultMode: 0440
        - name: source
          secret:
            secretName: "truemirror-source"
            defaultMode: 0440
        - name: configuration
          configMap:
            name: truemirror

# Mirrors topics of another cluster to the cluster "west" that Strimzi runs in the namespace "kafka", with one process beside each broker:
#
#   kubectl apply -k deploy/kubernetes/strimzi/source -n kafka     # in the Kubernetes cluster of the source
#   kubectl apply -k deploy/kubernetes/strimzi                     # in that of the destination
#
# The source is a Strimzi cluster named "east". Copy its certificates to the destination as the Secret truemirror-source, with ca.crt of the
# Secret east-cluster-ca-cert, and user.crt and user.key of the Secret truemirror. docs/guide/kubernetes.md#strimzi has the commands.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kafka
resources:
  - ../shared
  - user.yaml
  - topic.yaml
  # One for each broker of the destination.
  - broker-0
  - broker-1
  - broker-2
configMapGenerator:
  - name: truemirror
    files: [truemirror.toml]
generatorOptions:
  # The same name after a change: truemirror reads the file again, and no pod restarts.
  disableNameSuffixHash: true
# Build the image from the Dockerfile, and name your registry.
images:
  - name: truemirror
    newName: registry.example.org/truemirror
patches:
  - target:
      kind: StatefulSet
    path: secrets.yaml

# One process, which is enough to begin:
#
#   kubectl apply -k deploy/kubernetes/one -n kafka
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../shared
  - ../process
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

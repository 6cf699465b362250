# The metrics and the alerts, for a cluster with the Prometheus operator:
#
#   kubectl apply -k deploy/kubernetes/monitoring -n kafka
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - monitor.yaml
  - rules.yaml

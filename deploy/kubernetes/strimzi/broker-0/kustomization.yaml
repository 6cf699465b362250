# Written by deploy/kubernetes/render from deploy/helm. Make your changes in a copy.
# The process beside broker 0.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
nameSuffix: "-0"
resources:
  - ../../process
labels:
  - pairs:
      truemirror/broker: "0"
    includeSelectors: true
patches:
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: truemirror
      spec:
        template:
          spec:
            affinity:
              podAffinity:
                requiredDuringSchedulingIgnoredDuringExecution:
                - labelSelector:
                    matchExpressions:
                    - key: strimzi.io/pod-name
                      operator: In
                      values:
                      - west-broker-0
                  topologyKey: kubernetes.io/hostname
            containers:
              - name: truemirror
                env:
                  - name: TRUEMIRROR_BROKER_ID
                    value: "0"

# The image of follower.yaml: truemirror, kubectl and point-service.
#
#   docker build -t truemirror .
#   docker build -t truemirror-follow deploy/follow

ARG TRUEMIRROR_IMAGE=truemirror
FROM $TRUEMIRROR_IMAGE
# kubectl supports API servers that are one minor version older or newer.
COPY --from=registry.k8s.io/kubectl:v1.34.3 /bin/kubectl /usr/local/bin/kubectl
COPY point-service /usr/local/bin/point-service
# The check of the base image is for the daemon. A follower has no port.
HEALTHCHECK NONE

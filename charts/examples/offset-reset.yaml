# Makes the group of production.yaml read its topic again. The reset waits until the group has no members, so stop them first.
#   kubectl wait --for=condition=OffsetsReset consumergroup/billing
apiVersion: millrace.dev/v1alpha1
kind: ConsumerGroup
metadata:
  name: billing
spec:
  topics: [orders]
  maxLag:
    seconds: 120
  offsetReset:
    # Each id is applied once. For another reset, choose a new id.
    id: replay-1
    # Only one partition.
    # topics: ["orders:3"]
    # Exactly one of these fields.
    to:
      position: Earliest
      # timestamp: "2026-07-01T06:00:00Z"
      # offset: 1000
      # shiftBy: -500

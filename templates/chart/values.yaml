# The image of your Dockerfile, with its tag.
image: ''
imagePullSecrets: []

# The name of a Secret, whose keys become variables. It has CARILLON_SECRET; with storage "database"
# CARILLON_STORE, CARILLON_TOKEN and CARILLON_METRICS_TOKEN instead.
secret: ''

# volume:    each pod has a disk that outlives it.
# ephemeral: its disk ends with the pod, which drains before. Tasks are lost if most pods die at once.
# database:  a database has the tasks, and pods have no disk.
storage: volume
replicas: 3

volume:
  size: 2Gi
  className: ''

ephemeral:
  # The store of a pod that died without a drain is forgotten after so long.
  forgetAfter: 10m
  drainSeconds: 240

# Runs have so long to end when their pod is to stop.
graceSeconds: 10
# Further flags of `carillon up`.
args: [--handlers=handlers.ts, --log-format=json]
env: []
resources:
  requests: { cpu: 100m, memory: 256Mi }
nodeSelector: {}
tolerations: []
clusterDomain: cluster.local

# The image built from your Dockerfile, including its tag.
image: ''
imagePullSecrets: []

# The name of a Secret whose keys become environment variables. The Secret must contain CARILLON_SECRET.
# With storage "database", it must contain CARILLON_STORE, CARILLON_TOKEN and CARILLON_METRICS_TOKEN instead.
secret: ''

# volume:    Each pod has a persistent volume.
# ephemeral: Each pod has an emptyDir, and moves its tasks to other pods (drains) before it stops.
#            Tasks are lost if a majority of the pods crash at the same time.
# database:  Tasks are stored in a database, and pods need no volume.
# An upgrade cannot change this value.
storage: volume
replicas: 3

# An upgrade cannot change these values.
volume:
  size: 2Gi
  className: ''

ephemeral:
  # How long to wait before a pod that crashed without draining is removed from the mesh.
  forgetAfter: 10m
  # How long a stopping pod may take to drain.
  drainSeconds: 240

# How long runs in flight may take to finish when their pod stops.
graceSeconds: 10
# Additional flags for `carillon up`.
args: [--handlers=handlers.ts, --log-format=json]
env: []
# A busy node occupies 300 to 450 MB without a memory limit. Add the memory of your handlers. A limit makes the node
# use smaller buffers.
resources:
  requests: { cpu: 100m, memory: 512Mi }
nodeSelector: {}
tolerations: []
clusterDomain: cluster.local

# The dashboard and the HTTP API. Any node can answer for the whole mesh.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "carillon.labels" . | nindent 4 }}
spec:
  # A polling worker must keep its node, because only that node knows the worker's leases.
  sessionAffinity: ClientIP
  selector: {{- include "carillon.labels" . | nindent 4 }}
  ports:
    - { name: http, port: 7410, targetPort: http }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-mesh
  labels: {{- include "carillon.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "carillon.labels" . | nindent 4 }}
  ports:
    - { name: mesh, port: 7400, targetPort: mesh }
    - { name: monitor, port: 7411, targetPort: monitor }

{{- define "carillon.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The DNS suffix of the pods. Each pod is reachable at POD_NAME.SUFFIX. */}}
{{- define "carillon.domain" -}}
{{ .Release.Name }}-mesh.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- /* An upgrade with --reuse-values may lack this section. */ -}}
{{- if (.Values.tieredStorage).enabled }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ottla.name" . }}
  labels:
    {{- include "ottla.labels" . | nindent 4 }}
  {{- with .Values.tieredStorage.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
# A cloud's webhook mounts a token of its own. The nodes never call the Kubernetes API.
automountServiceAccountToken: false
{{- end }}

{{- /*
No pod can be created while its ServiceAccount is missing. So this one exists before an upgrade that may fail enables
tiered storage, and stays after a rollback to chart 0.4.0, whose pods would still name it.
*/ -}}
{{- $tiering := .Values.tieredStorage | default dict }}
{{- if or $tiering.enabled (include "ottla.hasJobs" .) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ottla.name" . }}
  labels:
    {{- include "ottla.labels" . | nindent 4 }}
  {{- if $tiering.enabled }}
  annotations: {{ merge (dict "helm.sh/resource-policy" "keep") ($tiering.serviceAccountAnnotations | default dict) | toJson }}
  {{- end }}
# A cloud's webhook mounts a token of its own. The nodes never call the Kubernetes API.
automountServiceAccountToken: false
{{- end }}

{{- with include "ottla.clientFile" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" $ }}
  labels:
    {{- include "ottla.labels" $ | nindent 4 }}
data:
  client.properties: {{ quote . }}
{{- end }}

{{/* The name of the client Service, and the prefix of all other names. */}}
{{- define "ottla.name" -}}
{{- $name := contains "ottla" .Release.Name | ternary .Release.Name (printf "%s-ottla" .Release.Name) -}}
{{- if gt (len $name) 41 -}}
{{- fail (printf "%s is longer than 41 characters; choose a shorter release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The domain in which each pod has its DNS name. */}}
{{- define "ottla.domain" -}}
{{ include "ottla.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "ottla.selector" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "ottla.labels" -}}
{{ include "ottla.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

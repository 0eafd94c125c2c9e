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

{{/* The addresses of the controllers' pods. Unlike the Service, they let a client skip a pod that is down. */}}
{{- define "ottla.bootstrap" -}}
{{- range $index := until (int .Values.controllers) -}}
{{ if $index }},{{ end }}{{ include "ottla.name" $ }}-controller-{{ $index }}.{{ include "ottla.domain" $ }}:9092
{{- end -}}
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

{{/* The labels of the Jobs' pods. No selector of the nodes matches them. */}}
{{- define "ottla.jobSelector" -}}
app.kubernetes.io/name: ottla-upgrade
ottla/release: {{ .Release.Name | quote }}
{{- end -}}

{{/* Is not empty if the release has Jobs. An upgrade with --reuse-values may lack the section. */}}
{{- define "ottla.hasJobs" -}}
{{- if dig "enabled" true (.Values.upgrade | default dict) }}true{{ end -}}
{{- end -}}

{{/* The metadata of a hook that precedes the Jobs. Takes a list of the root context, its name's suffix, and its events. */}}
{{- define "ottla.hookMetadata" -}}
metadata:
  name: {{ include "ottla.name" (first .) }}-{{ index . 1 }}
  labels:
    {{- include "ottla.labels" (first .) | nindent 4 }}
  annotations:
    helm.sh/hook: {{ last . }}
    helm.sh/hook-weight: "{{ eq (index . 1) "validation" | ternary -2 -1 }}"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- /* Argo CD keeps such an object until the end of the sync. */}}
    {{- if contains "pre-upgrade" (last .) }}
    argocd.argoproj.io/hook: PreSync
    {{- end }}
{{- end -}}

{{/* The labels of the Iceberg writer's pod. No selector of the nodes matches them. */}}
{{- define "ottla.icebergSelector" -}}
app.kubernetes.io/name: ottla-iceberg
ottla/release: {{ .Release.Name | quote }}
{{- end -}}

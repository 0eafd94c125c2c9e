{{- $name := include "ottla.name" . }}
{{- /* Kubernetes rejects OnDelete beside the defaults of a rolling update. The Job `prepare` takes care of that. */}}
{{- if not (include "ottla.hasJobs" .) }}
{{- $set := print $name "-controller" }}
{{- if eq (lookup "apps/v1" "StatefulSet" .Release.Namespace $set | dig "spec" "updateStrategy" "type" "") "RollingUpdate" }}
{{- $patch := `'{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'` }}
{{- fail (printf "with upgrade.enabled=false, first run: kubectl patch statefulset %s --namespace %s --patch %s" $set .Release.Namespace $patch) }}
{{- end }}
{{- end }}
{{- /* An uninstalled release leaves its claims. Under Argo CD, where `lookup` finds nothing, `prepare` checks them. */}}
{{- if .Release.IsInstall }}
{{- range until 7 }}
{{- $claim := printf "data-%s-controller-%d" $name . }}
{{- $voters := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim | dig "metadata" "labels" "ottla/voters" "" }}
{{- if and $voters (ne $voters (toString $.Values.controllers)) }}
{{- fail (printf "controllers cannot change from %s to %v: claim %s belongs to such a cluster, and changing static voters can lose metadata. Set controllers=%s, or choose another release name" $voters $.Values.controllers $claim $voters) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $role, $replicas := dict "controller" .Values.controllers "broker" .Values.brokers }}
{{- if $replicas }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $role }}
  labels:
    {{- include "ottla.labels" $ | nindent 4 }}
spec:
  {{- include "ottla.setSpec" (dict "root" $ "role" $role) | nindent 2 }}
{{- end }}
{{- end }}

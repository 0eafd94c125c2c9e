{{- /*
What the Jobs need. These are hooks, because `prepare` runs before Helm applies any other object. They exist only while
Helm runs, and its next run replaces the ServiceAccount, which revokes the token of a Job that still runs.
*/ -}}
{{- if include "ottla.hasJobs" . }}
{{- $name := include "ottla.name" . }}
{{- $metadata := include "ottla.hookMetadata" (list . "upgrade" "pre-upgrade,pre-rollback,post-upgrade,post-rollback,post-install") }}
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get, list, delete]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, patch]}
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}-controller, {{ $name }}-broker]
    verbs: [get, patch, delete]
  - {apiGroups: [""], resources: [services], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-state], verbs: [get, patch]}
  {{- /* Kubernetes cannot limit a creation to a name. */}}
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-upgrade}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-upgrade, namespace: {{ quote .Release.Namespace }}}
{{- with include "ottla.clientFile" . }}
---
apiVersion: v1
kind: ConfigMap
{{ $metadata }}
data:
  client.properties: {{ quote . }}
{{- end }}
---
# A rollback runs the Jobs as they were rendered for an upgrade. Only this object tells them the difference.
# It is named after the revision, because an interrupted rollback leaves it behind.
apiVersion: v1
kind: ConfigMap
{{ include "ottla.hookMetadata" (list . (print "rollback-" .Release.Revision) "pre-rollback") }}
data: {rollback: "true"}
---
# `prepare` applies the new spec of a StatefulSet that has a crashing pod.
apiVersion: v1
kind: ConfigMap
{{ include "ottla.hookMetadata" (list . "specs" "pre-upgrade,pre-rollback") }}
{{- $specs := dict }}
{{- range $role, $replicas := dict "controller" .Values.controllers "broker" .Values.brokers }}
{{- if $replicas }}
{{- $_ := set $specs (print $name "-" $role) (include "ottla.setSpec" (dict "root" $ "role" $role) | fromYaml) }}
{{- end }}
{{- end }}
data: {specs: {{ toJson $specs | quote }}}
---
# No Job runs at this event. A Job finds this object only if the hooks were applied as plain manifests.
apiVersion: v1
kind: ConfigMap
{{ include "ottla.hookMetadata" (list . "no-hook" "post-delete") }}
data: {name: {{ $name }}-no-hook}

{{- /* `prepare` runs under the former network policy, which may not admit it. This copy of that policy does. */}}
{{- if (.Values.networkPolicy).clients }}
{{- with (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace $name).spec }}
{{- $jobs := dict "podSelector" (dict "matchLabels" (include "ottla.jobSelector" $ | fromYaml)) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "ottla.hookMetadata" (list $ "upgrade" "pre-upgrade") }}
spec: {{ dict "ports" (list (dict "port" 9092)) "from" (list $jobs) | append .ingress | set . "ingress" | toJson }}
{{- end }}
{{- end }}
{{- end }}

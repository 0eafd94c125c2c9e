{{/* The spec of a StatefulSet. Takes the root context as `root`, and `role`. */}}
{{- define "ottla.setSpec" -}}
{{- $root := .root -}}
{{- $role := .role -}}
serviceName: {{ include "ottla.name" $root }}-nodes
replicas: {{ index $root.Values (print $role "s") }}
{{- if eq $role "broker" }}
ordinals:
  start: 100
{{- end }}
# A rolling update would stop a node while another is down. The Job `roll` replaces the pods.
updateStrategy:
  type: OnDelete
# No pod is ready before a majority of the controllers runs.
podManagementPolicy: Parallel
minReadySeconds: {{ $root.Values.minReadySeconds }}
selector:
  matchLabels:
    {{- include "ottla.selector" $root | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
    # Changing static voters can lose metadata. A selector is immutable, so Kubernetes rejects such an upgrade.
    ottla/voters: {{ $root.Values.controllers | quote }}
template:
  {{- include "ottla.nodePod" (dict "root" $root "role" $role) | nindent 2 }}
volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with $root.Values.storage.className }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests:
          storage: {{ quote $root.Values.storage.size }}
{{- end -}}

{{- /*
Has Kubernetes validate the new pods before `prepare` retires a broker or enlarges a claim.
This ReplicaSet has no pods, and its selector matches none.
*/ -}}
{{- if include "ottla.hasJobs" . }}
{{- $pod := include "ottla.nodePod" (dict "root" . "role" "controller") | fromYaml }}
{{- $_ := set $pod.spec "volumes" (append ($pod.spec.volumes | default list) (dict "name" "data" "emptyDir" dict)) }}
{{- $_ := set $pod.metadata.labels "ottla/validation" "true" }}
apiVersion: apps/v1
kind: ReplicaSet
{{ include "ottla.hookMetadata" (list . "validation" "pre-upgrade,pre-rollback") }}
spec:
  replicas: 0
  selector:
    matchLabels: {ottla/validation: "true"}
  template: {{ toJson $pod }}
{{- end }}

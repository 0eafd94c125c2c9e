{{/* What the pods of the nodes and of the Jobs share, so that a Job checks what a node will get. */}}

{{- define "ottla.podLabels" -}}
{{- $own := list "app.kubernetes.io/component" "ottla/voters" "ottla/release" | concat (include "ottla.labels" . | fromYaml | keys) -}}
{{- range $name, $value := .Values.podLabels }}
{{- if has $name $own }}{{ fail (printf "podLabels cannot set %s, which is one of the chart's own labels" $name) }}{{ end }}
{{ quote $name }}: {{ quote $value }}
{{- end }}
{{- end -}}

{{/* The Secrets to mount, by kind. */}}
{{- define "ottla.secrets" -}}
{{- range $kind := list "tls" "sasl" }}
{{- with index $.Values $kind }}
{{- if .enabled }}
{{ $kind }}: {{ required (printf "%s.enabled needs %s.secretName" $kind $kind) .secretName | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Fields of a pod. Takes the root context as `root`, the ConfigMap of the client file as `clientMap`, and `isJob`. */}}
{{- define "ottla.pod" -}}
{{- $values := .root.Values -}}
{{- $volumes := list -}}
{{- range $kind, $secret := include "ottla.secrets" .root | fromYaml -}}
{{- /* A Job that lacks a Secret must fail with the cause, instead of waiting for it. */ -}}
{{- $volumes = append $volumes (dict "name" $kind "secret" (dict "secretName" $secret "optional" (default false $.isJob))) -}}
{{- end -}}
{{- if include "ottla.clientFile" .root -}}
{{- $volumes = append $volumes (dict "name" "client" "configMap" (dict "name" .clientMap "optional" true)) -}}
{{- end -}}
{{- if .isJob -}}
{{- $volumes = append $volumes (dict "name" "data" "emptyDir" dict) -}}
{{- end -}}
# A Service named kafka would otherwise set KAFKA_* variables.
enableServiceLinks: false
securityContext: {{ toJson $values.podSecurityContext }}
imagePullSecrets: {{ toJson $values.image.pullSecrets }}
nodeSelector: {{ toJson $values.nodeSelector }}
tolerations: {{ toJson $values.tolerations }}
{{- with $values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with $volumes }}
volumes: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* Fields of a container that needs all configs of a node. Its `args` are the program to run. */}}
{{- define "ottla.nodeContainer" -}}
{{ include "ottla.container" . }}
{{- if (.Values.rack).enabled }}
command:
  - sh
  - -c
  - |
    [ -z "$KAFKA_BROKER_RACK" ] || exec "$@"
    echo "error: rack.enabled is set, but the pod has no label topology.kubernetes.io/zone for broker.rack" >&2
    echo "hint: Kubernetes 1.35 and later copy that label from the machine, if the machine has it" >&2
    exit 1
  - sh
{{- end }}
{{- end -}}

{{/* Fields of every container. */}}
{{- define "ottla.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end -}}

{{/* Fields of the containers of the nodes and of the Jobs. */}}
{{- define "ottla.container" -}}
{{ include "ottla.image" . }}
volumeMounts:
  - {name: data, mountPath: /var/lib/kafka/data}
  {{- range $kind, $_ := include "ottla.secrets" . | fromYaml }}
  - {name: {{ $kind }}, mountPath: /etc/kafka/secrets/{{ $kind }}, readOnly: true}
  {{- end }}
  {{- if include "ottla.clientFile" . }}
  - {name: client, mountPath: /etc/ottla/client, readOnly: true}
  {{- end }}
{{- end -}}

{{/* The variables that follow POD_NAME and KAFKA_NODE_ID. Takes the root context as `root`, `role`, and `bootstrap`. */}}
{{- define "ottla.env" -}}
{{- $values := .root.Values -}}
{{- $derivedId := printf "%s/%s" .root.Release.Namespace .root.Release.Name | sha256sum | trunc 21 | printf "%sA" -}}
{{- $own := dict "OTTLA_BOOTSTRAP" (.bootstrap | default (printf "$(POD_NAME).%s:9092" (include "ottla.domain" .root))) -}}
{{- if include "ottla.clientFile" .root -}}
{{- $_ := set $own "OTTLA_CLIENT_CONFIG" "/etc/ottla/client/client.properties" -}}
{{- end -}}
{{- /* The user's address for the commands, such as localhost, is for the pods of the nodes. */ -}}
{{- $further := list -}}
{{- range $values.env -}}
{{- if not (and $.bootstrap (eq .name "OTTLA_BOOTSTRAP")) -}}
{{- $_ := unset $own .name -}}
{{- $variable := deepCopy . -}}
{{- /* Argo CD renders every sync as an installation, and may create a Secret after `prepare`. */ -}}
{{- if and $.bootstrap $.root.Release.IsInstall -}}
{{- range pick ($variable.valueFrom | default dict) "secretKeyRef" "configMapKeyRef" }}{{ $_ := set . "optional" true }}{{ end -}}
{{- end -}}
{{- $further = append $further $variable -}}
{{- end -}}
{{- end -}}
- name: CLUSTER_ID
  value: {{ $values.clusterId | default $derivedId | quote }}
{{- range $name, $value := $own }}
- name: {{ $name }}
  value: {{ quote $value }}
{{- end }}
{{- if ($values.rack).enabled }}
- name: KAFKA_BROKER_RACK
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
{{- end }}
{{ include "ottla.variables" . | trim }}
{{- with $further }}
{{ toYaml . }}
{{- end }}
{{- end -}}

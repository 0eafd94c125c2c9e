{{- if include "ottla.hasJobs" . }}
{{- $name := include "ottla.name" . }}
{{- $upgrade := .Values.upgrade | default dict }}
{{- $seconds := 0 }}
{{- range regexFindAll "[0-9]+[hms]" ($upgrade.timeout | default "1h") -1 }}
{{- $seconds = add $seconds (mul (regexFind "[0-9]+" . | atoi) (get (dict "h" 3600 "m" 60 "s" 1) (trunc -1 .))) }}
{{- end }}
{{- if not $seconds }}{{ fail "upgrade.timeout must not be zero" }}{{ end }}

{{- /* The configs in which a further broker differs from a controller, unless the user sets them for both. */}}
{{- $ofBrokers := pick (include "ottla.configs" (dict "root" . "role" "broker") | fromYaml) "process.roles" "listeners" }}
{{- range $config, $_ := .Values.config }}{{ $_ := unset $ofBrokers (lower $config) }}{{ end }}
{{- range .Values.env }}{{ $_ := unset $ofBrokers (trimPrefix "KAFKA_" .name | lower | replace "_" ".") }}{{ end }}

{{- range $step, $phase := dict "prepare" "pre" "roll" "post" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $step }}
  labels:
    {{- include "ottla.labels" $ | nindent 4 }}
  annotations:
    {{- /* Helm does not wait for the pods of an OnDelete StatefulSet, so `roll` does that after the installation too. */}}
    helm.sh/hook: {{ $phase }}-upgrade,{{ $phase }}-rollback{{ if eq $step "roll" }},post-install{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- /* Argo CD would run a post-upgrade hook only once all pods are ready, which may need `roll`. */}}
    argocd.argoproj.io/hook: {{ eq $step "roll" | ternary "Sync" "PreSync" }}
spec:
  # The command waits out what may pass, so its failure is final. A Job that is killed, or whose machine is drained,
  # starts again.
  backoffLimit: 2
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
      - {action: FailJob, onPodConditions: [], onExitCodes: {containerName: {{ $step }}, operator: NotIn, values: [137]}}
  # Ends a Job whose pod cannot start. The command's own timeout comes first, and names what it has waited for.
  activeDeadlineSeconds: {{ add $seconds 30 }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "ottla.jobSelector" $ | nindent 8 }}
        {{- include "ottla.podLabels" $ | trim | nindent 8 }}
      annotations: {{ merge (dict) ($upgrade.podAnnotations | default dict) ($.Values.podAnnotations | default dict) | toJson }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-upgrade
      {{- include "ottla.pod" (dict "root" $ "clientMap" (print $name "-upgrade") "isJob" true) | nindent 6 }}
      {{- with ($.Values.affinity).nodeAffinity }}
      affinity:
        nodeAffinity: {{ toJson . }}
      {{- end }}
      containers:
        - name: {{ $step }}
          {{- include (eq $step "prepare" | ternary "ottla.nodeContainer" "ottla.container") $ | nindent 10 }}
          args:
            - ottla
            - kubernetes
            - {{ $step }}
            - {{ $name }}
            - --timeout={{ $seconds }}s
            - --brokers={{ int $.Values.brokers }}
            {{- if eq $step "prepare" }}
            - --controllers={{ int $.Values.controllers }}
            - {{ print "--storage-size=" $.Values.storage.size | quote }}
            {{- with $.Values.storage.className }}
            - {{ print "--storage-class=" . | quote }}
            {{- end }}
            {{- if $.Values.brokers }}
            - --broker-override=node.id=100
            {{- range $config, $value := $ofBrokers }}
            - {{ printf "--broker-override=%s=%s" $config $value | quote }}
            {{- end }}
            {{- end }}
            {{- else if $.Release.IsInstall }}
            - --first-revision
            {{- end }}
          {{- with ($.Values.tieredStorage).secretName }}
          {{- if eq $step "prepare" }}
          envFrom:
            {{- /* Argo CD renders every sync as an installation, and may create the Secret after this Job. */}}
            - secretRef: {name: {{ quote . }}, optional: {{ $.Release.IsInstall }}}
          {{- end }}
          {{- end }}
          env:
            - {name: POD_NAME, value: {{ $name }}-controller-0}
            - {name: KAFKA_NODE_ID, value: "0"}
            {{- /* These are variables, because an older image would reject an option. */}}
            - {name: OTTLA_RECORD, value: {{ $name }}-state}
            - name: OTTLA_SPECS
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-specs, key: specs, optional: true}
            - name: OTTLA_NO_HOOK
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-no-hook, key: name, optional: true}
            - name: OTTLA_ROLLBACK
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-rollback-{{ $.Release.Revision }}, key: rollback, optional: true}
            {{- include "ottla.env" (dict "root" $ "role" "controller" "bootstrap" (include "ottla.bootstrap" $)) | nindent 12 }}
          {{- with $upgrade.resources }}
          resources: {{ toJson . }}
          {{- else }}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 512Mi}
          {{- end }}
{{- end }}
{{- end }}

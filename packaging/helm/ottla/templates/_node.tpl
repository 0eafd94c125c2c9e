{{/* The template of a node's pod. Takes the root context as `root`, and `role`. */}}
{{- define "ottla.nodePod" -}}
{{- $root := .root -}}
{{- $role := .role -}}
{{- $name := include "ottla.name" $root -}}
{{- $scheme := ternary "HTTPS" "HTTP" $root.Values.tls.enabled -}}
{{- $tiering := $root.Values.tieredStorage | default dict -}}
metadata:
  labels:
    {{- include "ottla.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
    ottla/voters: {{ $root.Values.controllers | quote }}
    {{- if hasKey ($tiering.serviceAccountAnnotations | default dict) "azure.workload.identity/client-id" }}
    azure.workload.identity/use: "true"
    {{- end }}
    {{- include "ottla.podLabels" $root | trim | nindent 4 }}
  annotations: {{ toJson $root.Values.podAnnotations }}
spec:
  {{- /* Kubernetes would restore a removed name from the deprecated field serviceAccount. */}}
  serviceAccountName: {{ $tiering.enabled | default false | ternary $name "default" }}
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: {{ $root.Values.terminationGracePeriodSeconds }}
  {{- include "ottla.pod" (dict "root" $root "clientMap" $name) | nindent 2 }}
  {{- if $root.Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{ toJson $root.Values.topologySpreadConstraints }}
  {{- else if ($root.Values.rack).enabled }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      # A pod must be able to follow its volume, whatever the spread is.
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "ottla.selector" $root | nindent 10 }}
          app.kubernetes.io/component: {{ $role }}
  {{- end }}
  {{- with $root.Values.affinity }}
  affinity: {{ toJson . }}
  {{- else }}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "ottla.selector" $root | nindent 16 }}
  {{- end }}
  containers:
    - name: ottla
      {{- include "ottla.nodeContainer" $root | nindent 6 }}
      {{- if ($root.Values.rack).enabled }}
      args: [/etc/kafka/docker/run]
      {{- end }}
      {{- if or $tiering.secretName (include "ottla.hasJobs" $root) }}
      envFrom:
        {{- with $tiering.secretName }}
        - secretRef:
            name: {{ quote . }}
        {{- end }}
        {{- /* The Job `roll` records there that the cluster has existed. */}}
        {{- if include "ottla.hasJobs" $root }}
        - prefix: OTTLA_CLUSTER_
          configMapRef: {name: {{ $name }}-state, optional: true}
        {{- end }}
      {{- end }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: KAFKA_NODE_ID
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        {{- include "ottla.env" (dict "root" $root "role" $role) | nindent 8 }}
      ports:
        - {name: kafka, containerPort: 9092}
        {{- if eq $role "controller" }}
        - {name: controller, containerPort: 9093}
        {{- end }}
        - {name: internal, containerPort: 9094}
        - {name: http, containerPort: 9404}
      # A pod is not ready, and an upgrade does not continue, before the broker has rejoined its ISRs.
      # Log recovery and catching up take as long as they take, so this probe never restarts the container.
      startupProbe:
        httpGet: {path: /health/in-sync, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 999999
      livenessProbe:
        httpGet: {path: /health/live, port: http, scheme: {{ $scheme }}}
        timeoutSeconds: 5
        failureThreshold: 6
      # The disruption budget counts a broker that is outside one of its ISRs as unavailable. No Service drops it.
      readinessProbe:
        httpGet: {path: "/health/ready?in-sync=true", port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 1
      resources: {{ toJson $root.Values.resources }}
{{- end -}}

{{- $name := include "ottla.name" . }}
{{- $derivedId := printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 21 | printf "%sA" }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled }}
{{- $tiering := .Values.tieredStorage | default dict }}
{{- $secrets := dict }}
{{- range $kind := list "tls" "sasl" }}
{{- with index $.Values $kind }}
{{- if .enabled }}
{{- $_ := set $secrets $kind (required (printf "%s.enabled needs %s.secretName" $kind $kind) .secretName) }}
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
  serviceName: {{ $name }}-nodes
  replicas: {{ $replicas }}
  {{- if eq $role "broker" }}
  ordinals:
    start: 100
  # Two rolling updates at once would stop two replicas of a partition.
  updateStrategy:
    type: OnDelete
  {{- end }}
  # No pod is ready before a majority of the controllers runs.
  podManagementPolicy: Parallel
  minReadySeconds: {{ $.Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "ottla.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
      # Changing static voters can lose metadata. A selector is immutable, so Kubernetes rejects such an upgrade.
      ottla/voters: {{ $.Values.controllers | quote }}
  template:
    metadata:
      labels:
        {{- include "ottla.labels" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $role }}
        ottla/voters: {{ $.Values.controllers | quote }}
        {{- if hasKey ($tiering.serviceAccountAnnotations | default dict) "azure.workload.identity/client-id" }}
        azure.workload.identity/use: "true"
        {{- end }}
      annotations: {{ toJson $.Values.podAnnotations }}
    spec:
      {{- if $tiering.enabled }}
      serviceAccountName: {{ $name }}
      {{- end }}
      automountServiceAccountToken: false
      # A Service named kafka would otherwise set KAFKA_* variables.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ $.Values.terminationGracePeriodSeconds }}
      securityContext: {{ toJson $.Values.podSecurityContext }}
      imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
      nodeSelector: {{ toJson $.Values.nodeSelector }}
      tolerations: {{ toJson $.Values.tolerations }}
      {{- with $.Values.affinity }}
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
                    {{- include "ottla.selector" $ | nindent 20 }}
      {{- end }}
      containers:
        - name: ottla
          image: {{ printf "%s:%s" $.Values.image.repository ($.Values.image.tag | default $.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: KAFKA_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: CLUSTER_ID
              value: {{ $.Values.clusterId | default $derivedId | quote }}
            {{- include "ottla.variables" (dict "root" $ "role" $role) | trim | nindent 12 }}
            {{- with $.Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $tiering.secretName }}
          envFrom:
            - secretRef:
                name: {{ quote . }}
          {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            {{- if eq $role "controller" }}
            - {name: controller, containerPort: 9093}
            {{- end }}
            - {name: internal, containerPort: 9094}
            - {name: http, containerPort: 9404}
          # A pod is not ready, and a rolling update does not continue, before the broker has rejoined its ISRs.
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
          readinessProbe:
            httpGet: {path: /health/ready, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson $.Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            {{- range $kind, $_ := $secrets }}
            - {name: {{ $kind }}, mountPath: /etc/kafka/secrets/{{ $kind }}, readOnly: true}
            {{- end }}
      {{- with $secrets }}
      volumes:
        {{- range $kind, $secret := . }}
        - name: {{ $kind }}
          secret:
            secretName: {{ quote $secret }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote $.Values.storage.size }}
{{- end }}
{{- end }}

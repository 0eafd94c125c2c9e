{{- /* An upgrade with --reuse-values may lack this section. */ -}}
{{- if (.Values.iceberg).enabled }}
{{- $iceberg := .Values.iceberg }}
{{- $name := print (include "ottla.name" .) "-iceberg" }}
{{- range list "iceberg.topics" "remote.storage.url" }}
{{- $_ := required (printf "iceberg.enabled needs %s in iceberg.config" .) (get ($iceberg.config | default dict) .) }}
{{- end }}
{{- $config := dict "bootstrap.servers" (include "ottla.bootstrap" .) }}
{{- $_ := set $config "iceberg.metrics.listener" "0.0.0.0:9405" }}
{{- $_ := set $config "config.providers" "env" }}
{{- $_ := set $config "config.providers.env.class" "org.apache.kafka.common.config.provider.EnvVarConfigProvider" }}
{{- $transport := ternary "SSL" "PLAINTEXT" .Values.tls.enabled }}
{{- $_ := set $config "security.protocol" (ternary (print "SASL_" $transport) $transport .Values.sasl.enabled) }}
{{- if .Values.tls.enabled }}
{{- $_ := merge $config (dict "ssl.truststore.type" "PEM" "ssl.truststore.location" "/etc/ottla/tls/ca.crt") }}
{{- end }}
{{- range $key, $value := $iceberg.config }}{{ $_ := set $config $key $value }}{{ end }}
{{- $file := include "ottla.properties" $config }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "ottla.labels" . | nindent 4 }}
data:
  iceberg.properties: {{ quote $file }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "ottla.labels" . | nindent 4 }}
spec:
  replicas: 1
  # A second writer is safe, but would only repeat the work.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "ottla.icebergSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "ottla.icebergSelector" . | nindent 8 }}
        {{- include "ottla.podLabels" . | trim | nindent 8 }}
      annotations: {{ merge (dict "ottla/config" (sha256sum $file)) ($iceberg.podAnnotations | default dict) | toJson }}
    spec:
      {{- with $iceberg.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The last commits may take 60 s.
      terminationGracePeriodSeconds: 90
      securityContext: {{ toJson .Values.podSecurityContext }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        {{- if .Values.tls.enabled }}
        # The nodes' key stays out of this pod.
        - {name: tls, secret: {secretName: {{ quote .Values.tls.secretName }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
      containers:
        - name: iceberg
          {{- include "ottla.image" . | nindent 10 }}
          args: [ottla, iceberg, run, /etc/ottla/iceberg/iceberg.properties]
          {{- with $iceberg.secretName }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: metrics, containerPort: 9405}
          volumeMounts:
            - {name: config, mountPath: /etc/ottla/iceberg, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /etc/ottla/tls, readOnly: true}
            {{- end }}
          {{- with $iceberg.resources }}
          resources: {{ toJson . }}
          {{- else }}
          resources:
            requests: {cpu: 200m, memory: 768Mi}
            limits: {memory: 768Mi}
          {{- end }}
{{- end }}

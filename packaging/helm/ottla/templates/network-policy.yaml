{{- /* An upgrade with --reuse-values may lack this section. */ -}}
{{- if (.Values.networkPolicy).enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ottla.name" . }}
  labels:
    {{- include "ottla.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ottla.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The console of a node is a client of port 9092.
    - ports: [{port: 9092}, {port: 9093}, {port: 9094}]
      from:
        - podSelector:
            matchLabels:
              {{- include "ottla.selector" . | nindent 14 }}
    - ports: [{port: 9092}]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
    {{- if and .Values.networkPolicy.clients (include "ottla.hasJobs" .) }}
    - ports: [{port: 9092}]
      from:
        - podSelector:
            matchLabels:
              {{- include "ottla.jobSelector" . | nindent 14 }}
    {{- end }}
    {{- if and .Values.networkPolicy.clients (.Values.iceberg).enabled }}
    - ports: [{port: 9092}]
      from:
        - podSelector:
            matchLabels:
              {{- include "ottla.icebergSelector" . | nindent 14 }}
    {{- end }}
    - ports: [{port: 9404}]
      {{- with .Values.networkPolicy.http }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}

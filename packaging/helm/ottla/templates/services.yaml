# The bootstrap address of clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}
  labels:
    {{- include "ottla.labels" . | nindent 4 }}
spec:
  # A broker that lags is not ready, but serves. Otherwise a cluster whose brokers all lag would have no address.
  publishNotReadyAddresses: true
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
---
# Gives each pod its DNS name. Scrape the port `http` of these endpoints.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}-nodes
  labels:
    {{- include "ottla.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must reach each other to elect a controller and to rejoin their ISRs, before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 9404, targetPort: http}

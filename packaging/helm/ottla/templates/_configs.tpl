{{/* The chart's Kafka configs as YAML. Takes the root context as `root`, and `role`. */}}
{{- define "ottla.configs" -}}
{{- $values := .root.Values -}}
{{- $domain := include "ottla.domain" .root -}}
{{- $isController := eq .role "controller" -}}
{{- $voters := list -}}
{{- range until (int $values.controllers) -}}
{{- $voters = append $voters (printf "%d@%s-controller-%d.%s:9093" . (include "ottla.name" $.root) . $domain) -}}
{{- end -}}
{{- $protocol := print (ternary "SASL_" "" $values.sasl.enabled) (ternary "SSL" "PLAINTEXT" $values.tls.enabled) -}}
{{- $replicas := min 3 (add $values.controllers $values.brokers) -}}
{{- $minIsr := max 1 (sub $replicas 1) -}}
process.roles: broker{{ if $isController }},controller{{ end }}
controller.quorum.voters: {{ join "," $voters }}
{{- /* Every empty volume is formatted, so an empty log does not show that the cluster is new. */}}
controller.quorum.first.election: all
listeners: CLIENT://:9092,INTERNAL://:9094{{ if $isController }},CONTROLLER://:9093{{ end }}
advertised.listeners: CLIENT://$(POD_NAME).{{ $domain }}:9092,INTERNAL://$(POD_NAME).{{ $domain }}:9094
listener.security.protocol.map: CLIENT:{{ $protocol }},INTERNAL:{{ $protocol }},CONTROLLER:{{ $protocol }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: INTERNAL
http.listener: {{ ternary "https" "http" $values.tls.enabled }}://0.0.0.0:9404
http.console.mode: {{ ternary "read-write" "read-only" $values.sasl.enabled }}
{{- /* The root of a volume may contain lost+found. */}}
log.dirs: /var/lib/kafka/data/logs
default.replication.factor: {{ $replicas }}
min.insync.replicas: {{ $minIsr }}
offsets.topic.replication.factor: {{ $replicas }}
transaction.state.log.replication.factor: {{ $replicas }}
transaction.state.log.min.isr: {{ $minIsr }}
share.coordinator.state.topic.replication.factor: {{ $replicas }}
share.coordinator.state.topic.min.isr: {{ $minIsr }}

{{- if ($values.tieredStorage).enabled }}
remote.log.storage.system.enable: true
remote.storage.url: {{ required "tieredStorage.enabled needs tieredStorage.url" $values.tieredStorage.url | quote }}
rlmm.config.remote.log.metadata.topic.min.isr: {{ $minIsr }}
{{- with $values.tieredStorage.endpoint }}
remote.storage.endpoint: {{ quote . }}
{{- end }}
{{- with $values.tieredStorage.cacheBytes }}
remote.storage.cache.bytes: {{ int64 . }}
{{- end }}
{{- with $values.tieredStorage.backupIntervalMs }}
remote.backup.interval.ms: {{ int64 . }}
{{- end }}
{{- end }}

{{- if or $values.tls.enabled $values.sasl.enabled }}
config.providers: dir
config.providers.dir.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.dir.param.allowed.paths: /etc/kafka/secrets
{{- end }}

{{- if $values.tls.enabled }}
ssl.truststore.type: PEM
ssl.truststore.location: /etc/kafka/secrets/tls/ca.crt
ssl.keystore.type: PEM
{{- if $values.tls.keystore }}
ssl.keystore.location: /etc/kafka/secrets/tls/{{ $values.tls.keystore }}
{{- else }}
ssl.key.location: /etc/kafka/secrets/tls/tls.key
ssl.certificate.location: /etc/kafka/secrets/tls/tls.crt
{{- end }}
{{- if not $values.sasl.enabled }}
listener.name.internal.ssl.client.auth: required
listener.name.controller.ssl.client.auth: required
{{- end }}
{{- end }}

{{- if $values.sasl.enabled }}
{{- $plain := "org.apache.kafka.common.security.plain.PlainLoginModule required" }}
{{- $scram := "org.apache.kafka.common.security.scram.ScramLoginModule required" }}
{{- $admin := quote "${dir:/etc/kafka/secrets/sasl:admin-password}" }}
{{- $node := quote "${dir:/etc/kafka/secrets/sasl:node-password}" }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: User:node;User:admin
sasl.enabled.mechanisms: PLAIN
sasl.mechanism.inter.broker.protocol: PLAIN
sasl.mechanism.controller.protocol: PLAIN
{{- range list "internal" "controller" }}
listener.name.{{ . }}.plain.sasl.jaas.config: {{ $plain }} username="node" password={{ $node }} user_node={{ $node }};
{{- end }}
listener.name.client.sasl.enabled.mechanisms: PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
listener.name.client.plain.sasl.jaas.config: {{ $plain }} user_admin={{ $admin }};
listener.name.client.scram-sha-256.sasl.jaas.config: {{ $scram }};
listener.name.client.scram-sha-512.sasl.jaas.config: {{ $scram }};
{{- end }}
{{- end -}}

{{/* The chart's and the user's configs as the variables of `ottla server --from-env`. Takes the same arguments. */}}
{{- define "ottla.variables" -}}
{{- $configs := include "ottla.configs" . | fromYaml -}}
{{- with $configs.Error }}{{ fail . }}{{ end -}}
{{- $own := dict -}}
{{- range $name, $value := .root.Values.config -}}
{{- if and (kindIs "float64" $value) (ge $value 9007199254740992.0) -}}
{{- fail (printf "put the value of config %s in quotes: Helm rounds such a large number" $name) -}}
{{- end -}}
{{- if hasPrefix "KAFKA_" $name -}}
{{- fail (printf "config %s is a variable: move it to env, or use the config's name with dots" $name) -}}
{{- end -}}
{{- /* Names that differ only in case become the same variable. */ -}}
{{- if hasKey $own (lower $name) -}}
{{- fail (printf "config %s is set twice, in different letter case" (lower $name)) -}}
{{- end -}}
{{- $_ := set $own (lower $name) $value -}}
{{- $_ := set $configs (lower $name) $value -}}
{{- end -}}
{{- $effective := deepCopy $configs -}}
{{- range .root.Values.env -}}
{{- if hasPrefix "KAFKA_" .name -}}
{{- $name := trimPrefix "KAFKA_" .name | lower | replace "_" "." -}}
{{- $_ := set $own $name true -}}
{{- $_ := set $effective $name (hasKey . "valueFrom" | ternary "unknown" (default "" .value)) -}}
{{- end -}}
{{- end -}}
{{- include "ottla.checkProtections" (dict "values" .root.Values "configs" $effective) -}}
{{- /* The chart's console mode fits only its own listeners. With other rules for access, the node decides. */ -}}
{{- $rules := pick $own "listeners" "listener.security.protocol.map" "authorizer.class.name" "http.console.listener" -}}
{{- if and (or $rules (.root.Values.networkPolicy).clients) (not (hasKey $own "http.console.mode")) -}}
{{- $_ := set $configs "http.console.mode" "auto" -}}
{{- end -}}
{{- /* The chart's list for clients would override the user's. */ -}}
{{- if and (hasKey $own "sasl.enabled.mechanisms") (not (hasKey $own "listener.name.client.sasl.enabled.mechanisms")) -}}
{{- $_ := unset $configs "listener.name.client.sasl.enabled.mechanisms" -}}
{{- end -}}
{{- range $name, $value := $configs }}
- name: KAFKA_{{ $name | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
  {{- /* JSON writes a large number without an exponent. The node reads a backslash as an escape. */}}
  value: {{ kindIs "string" $value | ternary $value (toJson $value) | replace "\\" "\\\\" | quote }}
{{- end -}}
{{- end -}}

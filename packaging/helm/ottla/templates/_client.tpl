{{/* The client file of the commands in a pod and of the Jobs, or nothing if they need none. It contains no secret. */}}
{{- define "ottla.clientFile" -}}
{{- $values := .Values -}}
{{- $node := include "ottla.configs" (dict "root" . "role" "broker") | fromYaml -}}
{{- range $name, $value := $values.config }}{{ $_ := set $node (lower $name) $value }}{{ end -}}
{{- $client := dict -}}
{{- if or $values.tls.enabled $values.sasl.enabled -}}
{{- $map := get $node "listener.security.protocol.map" | upper | nospace -}}
{{- $_ := set $client "security.protocol" (regexFind "(^|,)CLIENT:[A-Z_]+" $map | splitList ":" | last) -}}
{{- end -}}
{{- if $values.tls.enabled -}}
{{- $_ := merge $client (pick $node "ssl.truststore.type" "ssl.truststore.location" "ssl.endpoint.identification.algorithm") -}}
{{- if or (get $node "ssl.client.auth") (get $node "listener.name.client.ssl.client.auth") -}}
{{- $_ := merge $client (pick $node "ssl.keystore.type" "ssl.keystore.location" "ssl.key.location" "ssl.certificate.location") -}}
{{- end -}}
{{- end -}}
{{- if $values.sasl.enabled -}}
{{- $password := "${dir:/etc/kafka/secrets/sasl:admin-password}" -}}
{{- $_ := merge $client (dict "sasl.mechanism" "PLAIN" "sasl.username" "admin" "sasl.password" $password) -}}
{{- end -}}
{{- range $name, $value := $values.clientConfig }}{{ $_ := set $client $name $value }}{{ end -}}
{{- with $client -}}
config.providers=dir,env
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
{{- include "ottla.properties" . }}
{{ end -}}
{{- end -}}

{{/* A line of a properties file for each entry, after a line break. */}}
{{- define "ottla.properties" -}}
{{- range $name, $value := . }}
{{ $name }}={{ kindIs "string" $value | ternary $value (toJson $value) | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{- end }}
{{- end -}}

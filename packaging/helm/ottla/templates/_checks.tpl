{{/*
Fails if the values ask for a protection that would not apply. Takes `values`, and the effective Kafka configs as `configs`.
*/}}
{{- define "ottla.checkProtections" -}}
{{- $values := .values -}}
{{- $configs := .configs -}}
{{- range $switch := list "tls" "sasl" "networkPolicy" "tieredStorage" -}}
{{- $section := index $values $switch -}}
{{- range $name, $value := $section -}}
{{- if and $value (not $section.enabled) -}}
{{- fail (printf "%s.%s has no effect: set %s.enabled=true, or remove it" $switch $name $switch) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- if and ($values.rack).enabled (hasKey $configs "broker.rack") -}}
{{- fail "rack.enabled sets broker.rack: remove it from config and env" -}}
{{- end -}}

{{- if and $values.sasl.enabled (not (get $configs "authorizer.class.name")) -}}
{{- fail "sasl.enabled turns ACLs on, but config or env empties authorizer.class.name" -}}
{{- end -}}

{{- $map := get $configs "listener.security.protocol.map" | upper | nospace -}}
{{- $sharedAuth := get $configs "ssl.client.auth" | toString | lower -}}
{{- range $listener := list "client" "internal" "controller" -}}
{{- with regexFind (printf "(^|,)%s:[A-Z_]+" (upper $listener)) $map | splitList ":" | last -}}
{{- $has := printf "the listener %s has the protocol %s in listener.security.protocol.map" (upper $listener) . -}}
{{- $authName := printf "listener.name.%s.ssl.client.auth" $listener -}}
{{- $ownAuth := get $configs $authName | toString | lower -}}
{{- $needsCertificate := and (eq . "SSL") (eq (default $sharedAuth $ownAuth) "required") -}}
{{- if and $values.tls.enabled (not (hasSuffix "SSL" .)) -}}
{{- fail (printf "tls.enabled is set, but %s" $has) -}}
{{- else if and $values.sasl.enabled (not (hasPrefix "SASL_" .)) (not $needsCertificate) -}}
{{- fail (printf "sasl.enabled is set, but %s" $has) -}}
{{- else if and (eq $ownAuth "required") (not (hasSuffix "SSL" .)) -}}
{{- fail (printf "%s needs tls.enabled=true: %s" $authName $has) -}}
{{- else if and (eq $listener "client") (eq $sharedAuth "required") (not $ownAuth) (not (contains ":SSL" $map)) -}}
{{- fail (printf "ssl.client.auth has no effect, because %s: set tls.enabled=true and %s" $has $authName) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

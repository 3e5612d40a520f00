{{/*
Rejects fleet values that would stop the operator at startup. values.schema.json has already checked types and ranges.
The rules follow operator/admit/src/fleet.rs and must never be stricter. Helm removes a key that is null, so any key can be missing.
*/}}
{{- define "sluice.fleet.validate" }}
  {{- include "sluice.fleet.failsafe" . }}
  {{- range $i, $pool := .addressPools }}
    {{- $field := printf "fleet.addressPools[%d]" $i }}
    {{- include "sluice.fleet.name" (dict "field" (print $field ".name") "text" .name) }}
    {{- range $j, $text := .namespaces }}
      {{- include "sluice.fleet.name" (dict "field" (printf "%s.namespaces[%d]" $field $j) "text" $text) }}
    {{- end }}
    {{- range $j, $text := .prefixes }}
      {{- $field := printf "%s.prefixes[%d]" $field $j }}
      {{- if regexMatch `^[[:xdigit:]]*[.:][[:xdigit:].:]+ *- *[[:xdigit:].:]+$` $text }}
        {{- fail (printf "%s: %q is a range: put ranges into an XdpAddressPool object, or write a prefix such as 192.0.2.0/24" $field $text) }}
      {{- end }}
      {{- include "sluice.fleet.prefix" (dict "field" $field "text" $text) }}
    {{- end }}
  {{- end }}
  {{- range $i, $target := .feedTargets }}
    {{- if not .host }}
      {{- include "sluice.fleet.prefix" (dict "field" (printf "fleet.feedTargets[%d].prefix" $i) "text" .prefix) }}
    {{- /* In a URL, a host that ends in a number is an IPv4 address. */}}
    {{- else if or (not (regexMatch `^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$` .host)) (regexMatch `(^|\.)(\d+|0x[0-9a-f]*)$` .host) }}
      {{- fail (printf "fleet.feedTargets[%d].host: %q is not a host name: write a lower-case name such as feeds.example, or use prefix" $i .host) }}
    {{- end }}
  {{- end }}
  {{- range $i, $credential := .feedCredentials }}
    {{- include "sluice.fleet.url" (dict "field" (printf "fleet.feedCredentials[%d].url" $i) "text" .url) }}
  {{- end }}
  {{- range $field, $prefixes := dict "clusterNetworks" .clusterNetworks "sflow.senders" (.sflow).senders }}
    {{- range $i, $text := $prefixes }}
      {{- include "sluice.fleet.prefix" (dict "field" (printf "fleet.%s[%d]" $field $i) "text" $text "lenient" true "syntaxOnly" true) }}
    {{- end }}
  {{- end }}
  {{- range $i, $text := (.sflow).collectors }}
    {{- include "sluice.fleet.socket" (dict "field" (printf "fleet.sflow.collectors[%d]" $i) "text" $text "remote" true) }}
  {{- end }}
  {{- with (.sflow).listen }}
    {{- include "sluice.fleet.socket" (dict "field" "fleet.sflow.listen" "text" .) }}
  {{- end }}
  {{- $webhooks := list }}
  {{- range $i, $webhook := .addressWebhooks }}
    {{- $field := printf "fleet.addressWebhooks[%d]" $i }}
    {{- include "sluice.fleet.name" (dict "field" (print $field ".name") "text" .name) }}
    {{- if has .name $webhooks }}
      {{- fail (printf "%s.name: an earlier webhook has this name: rename one" $field) }}
    {{- end }}
    {{- $webhooks = append $webhooks .name }}
    {{- with .url }}
      {{- include "sluice.fleet.url" (dict "field" (print $field ".url") "text" .) }}
    {{- end }}
  {{- end }}
  {{- range $i, $webhook := (.notifications).webhooks }}
    {{- with .url }}
      {{- include "sluice.fleet.url" (dict "field" (printf "fleet.notifications.webhooks[%d].url" $i) "text" .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Checks failsafe and adminNetworks. The operator adds adminNetworks to the sources of TCP port 22, one of its default ports. */}}
{{- define "sluice.fleet.failsafe" }}
  {{- $admins := list }}
  {{- range $i, $text := .adminNetworks }}
    {{- if or (gt (len $text) 253) (not (regexMatch `^([A-Za-z0-9_][A-Za-z0-9_-]{0,62}[.])+[A-Za-z]{2}[A-Za-z0-9_-]{0,61}[.]?$` $text)) }}
      {{- $admins = include "sluice.fleet.prefix" (dict "field" (printf "fleet.adminNetworks[%d]" $i) "text" $text "lenient" true) | append $admins | uniq }}
    {{- end }}
  {{- end }}
  {{- if and .restrictFailsafePorts (not .adminNetworks) }}
    {{- fail "fleet.restrictFailsafePorts: needs adminNetworks, or no administrator could reach the API server: list your own prefixes there" }}
  {{- end }}
  {{- $hasTcp := not (hasKey (.failsafe | default dict) "ports") }}
  {{- $count := 0 }}
  {{- range $i, $entry := (.failsafe).ports }}
    {{- $added := list }}
    {{- if has (toString .protocol | upper) (list "6" "TCP") }}
      {{- $hasTcp = true }}
      {{- $added = eq (int .port) 22 | ternary $admins list }}
    {{- end }}
    {{- range $j, $text := .sources }}
      {{- $field := printf "fleet.failsafe.ports[%d].sources[%d]" $i $j }}
      {{- $added = include "sluice.fleet.prefix" (dict "field" $field "text" $text "lenient" true) | without $added }}
    {{- end }}
    {{- $count = add $count (len (.sources | default list)) (len $added) }}
  {{- end }}
  {{- range $i, $entry := (.failsafe).extraPorts }}
    {{- $hasTcp = or $hasTcp (has (toString .protocol | upper) (list "6" "TCP")) }}
    {{- range $j, $text := .sources }}
      {{- $_ := include "sluice.fleet.prefix" (dict "field" (printf "fleet.failsafe.extraPorts[%d].sources[%d]" $i $j) "text" $text "lenient" true) }}
    {{- end }}
  {{- end }}
  {{- $names := list }}
  {{- range concat ((.failsafe).ports | default list) ((.failsafe).extraPorts | default list) }}
    {{- $names = printf "%t %d" (has (toString .protocol | upper) (list "6" "TCP")) (int .port) | append $names | uniq }}
  {{- end }}
  {{- if gt (len $names) 8 }}
    {{- fail (printf "fleet.failsafe.extraPorts: %d ports together with fleet.failsafe.ports: write at most 8" (len $names)) }}
  {{- end }}
  {{- if and .adminNetworks (not $hasTcp) }}
    {{- fail "fleet.adminNetworks: keeps no port open, because fleet.failsafe.ports lacks TCP port 22 and any other TCP port: add your SSH port" }}
  {{- else if gt $count 32 }}
    {{- fail (printf "fleet.failsafe.ports[*].sources: %d prefixes over all ports, including fleet.adminNetworks: write at most 32" $count) }}
  {{- end }}
  {{- range $i, $endpoint := (.failsafe).controlEndpoints }}
    {{- if not (include "sluice.fleet.bits" (dict "text" .address)) }}
      {{- fail (printf "fleet.failsafe.controlEndpoints[%d].address: %q is not an IP address: write one such as 192.0.2.1" $i .address) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- define "sluice.fleet.name" }}
  {{- if not (regexMatch `^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$` .text) }}
    {{- fail (printf "%s: %q is not a valid name: write 1 to 63 lower-case letters, digits and inner hyphens" .field .text) }}
  {{- end }}
{{- end }}

{{/* Checks ADDRESS:PORT. A remote address cannot be 0.0.0.0 or [::]. */}}
{{- define "sluice.fleet.socket" }}
  {{- $bits := include "sluice.fleet.bits" (dict "text" (regexReplaceAll `^\[|\]?:\d+$` .text "")) }}
  {{- if or (ne (len $bits) (hasPrefix "[" .text | ternary 128 32)) (gt (regexFind `\d+$` .text | atoi) 65535) }}
    {{- fail (printf "%s: %q is not an IP address with a port: write one such as 192.0.2.9:6343 or [2001:db8::9]:6343" .field .text) }}
  {{- else if and .remote (not (contains "1" $bits)) }}
    {{- fail (printf "%s: %q cannot receive datagrams: write the collector's address, such as 192.0.2.9:6343" .field .text) }}
  {{- end }}
{{- end }}

{{/* Checks the form of a URL's host and port. The message omits the URL, which often contains a secret. */}}
{{- define "sluice.fleet.url" }}
  {{- $url := regexReplaceAll `[\t\r\n]|[\x00- ]+$` .text "" | replace `\` "/" }}
  {{- $server := regexReplaceAll `^https?:/+([^/?#]*@)?([^/?#]*).*` $url "${2}" }}
  {{- $port := regexFind `:\d+$` $server | trimPrefix ":" | atoi }}
  {{- if or (not (regexMatch `^(\[[[:xdigit:].:]+\]|[^ :<>^|\[\]]+)(:\d*)?$` $server)) (gt $port 65535) }}
    {{- fail (printf "%s: has an invalid host or port: write a URL such as https://hooks.example/sluice" .field) }}
  {{- end }}
{{- end }}

{{/*
Checks a prefix or a bare address, and returns a key that is equal for all spellings of it.
lenient: the operator reads this field with `lenient_prefix`, which allows leading zeros and a "::" that replaces no group.
syntaxOnly: the operator allows host bits and IPv4-mapped addresses in this field.
*/}}
{{- define "sluice.fleet.prefix" }}
  {{- $parts := splitn "/" 2 .text }}
  {{- $hasLength := contains "/" .text }}
  {{- $bits := include "sluice.fleet.bits" (dict "text" $parts._0 "lenient" (and .lenient $hasLength)) }}
  {{- $width := toString (len $bits) }}
  {{- $digits := $hasLength | ternary $parts._1 $width }}
  {{- $length := atoi $digits }}
  {{- $form := empty .lenient | ternary `^(0|[1-9]\d{0,2})$` (printf `^\d{1,%d}$` (len $width)) }}
  {{- if not (and $bits (regexMatch $form $digits) (le $length (len $bits))) }}
    {{- fail (printf "%s: %q is not a prefix: write an address and a length, such as 192.0.2.0/24" .field .text) }}
  {{- end }}
  {{- if not .syntaxOnly }}
    {{- $network := print (trunc $length $bits) (repeat 128 "0") | trunc (len $bits) }}
    {{- if regexMatch `^0{80}1{16}` $bits }}
      {{- fail (printf "%s: %q is IPv4 written as IPv6: write an IPv4 prefix, such as 192.0.2.0/24" .field .text) }}
    {{- else if ne $bits $network }}
      {{- fail (printf "%s: %q has host bits set: write %s/%d" .field .text (include "sluice.fleet.address" $network) $length) }}
    {{- end }}
  {{- end }}
  {{- printf "%s/%d" $bits $length }}
{{- end }}

{{/* Returns an IP address as 32 or 128 binary digits, or nothing if it is invalid. */}}
{{- define "sluice.fleet.bits" }}
  {{- $octet := printf `(25[0-5]|2[0-4]\d|%s)` (empty .lenient | ternary `1\d\d|[1-9]?\d` `[01]?\d?\d`) }}
  {{- $v4 := printf `(%s\.){3}%[1]s` $octet }}
  {{- $groups := `([[:xdigit:]]{1,4}:)*[[:xdigit:]]{1,4}` }}
  {{- if regexMatch (printf `^((%s)?::)?(%[1]s|(%[1]s:)?%s)?$` $groups $v4) .text }}
    {{- $bits := "" }}
    {{- range regexFindAll `::|[^:]+` .text -1 }}
      {{- if eq . "::" }}
        {{- $bits = print $bits "::" }}
      {{- else if contains "." . }}
        {{- range splitList "." . }}{{ $bits = printf "%s%08b" $bits (atoi .) }}{{ end }}
      {{- else }}
        {{- $bits = printf "%s%016b" $bits (int (print "0x" .)) }}
      {{- end }}
    {{- end }}
    {{- $missing := sub 128 (len (replace "::" "" $bits)) | int }}
    {{- if contains "::" $bits }}
      {{- if or (gt $missing 0) (and .lenient (eq $missing 0) (not (hasSuffix "::" $bits))) }}
        {{- replace "::" (repeat $missing "0") $bits }}
      {{- end }}
    {{- else if or (eq $missing 0) (regexMatch (printf "^%s$" $v4) .text) }}
      {{- $bits }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Formats 32 or 128 binary digits as an IP address. */}}
{{- define "sluice.fleet.address" }}
  {{- $parts := list }}
  {{- if eq (len .) 32 }}
    {{- range regexFindAll ".{8}" . -1 }}{{ $parts = print "0b" . | int | append $parts }}{{ end }}
    {{- join "." $parts }}
  {{- else }}
    {{- range regexFindAll ".{16}" . -1 }}{{ $parts = print "0b" . | int | printf "%x" | append $parts }}{{ end }}
    {{- regexReplaceAll `(^|:)0(:0)+$` (join ":" $parts) "::" }}
  {{- end }}
{{- end }}

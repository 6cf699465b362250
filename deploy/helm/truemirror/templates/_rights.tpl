{{/*
Applies files/rights.yaml to the values, as src/preflight/check/grants/needed.rs does for `truemirror check --grants`. A scope is NAME,
PREFIX* or *. Strimzi 0.49 has Kafka 4, so the rights for older versions never apply.
*/}}

{{/* The scopes of patterns, as a JSON list. Takes patterns and type. */}}
{{- define "truemirror.scopes" }}
{{- $patterns := .patterns }}
{{- if kindIs "string" $patterns }}
  {{- $patterns = regexSplit `\s*,\s*` (trim $patterns) -1 }}
{{- end }}
{{- $scopes := list }}
{{- range compact $patterns }}
  {{- if regexMatch `^([A-Za-z0-9._-]|\\\.)*(\.\*)?$` . }}
    {{- $scopes = append $scopes (. | replace ".*" "*" | replace `\.` ".") }}
  {{- else if eq $.type "group" }}
    {{- $scopes = append $scopes "*" }}
  {{- else }}
    {{- fail (printf "no ACL can express the topic pattern %s: list the topics in strimzi.topics, each as NAME or PREFIX.*" .) }}
  {{- end }}
{{- end }}
{{- toJson $scopes }}
{{- end }}

{{/* Adds the rights of one mirror at one side to the dict rights, whose keys are "TYPE SCOPE". Takes root, mirror, side and rights. */}}
{{- define "truemirror.addRights" }}
{{- $values := .root.Values }}
{{- $site := dig "site" $values.site dict $values.config | default dict }}
{{- $config := mergeOverwrite (deepCopy $values.config) (deepCopy $site) }}
{{- $mirror := mergeOverwrite (deepCopy .mirror) (deepCopy ($site.mirror | default dict)) }}
{{- $work := include "truemirror.work" .root | fromJsonArray }}
{{- $isWayBack := and (not $values.site) (ne .side $values.strimzi.side) }}
{{- $takesOver := and (not $isWayBack) (include "truemirror.takeoverPort" .root) }}

{{- $repair := ($mirror.policy).on_divergence | default (and $values.site $takesOver "truncate") | default "fail" }}
{{- if or $isWayBack (and (eq $repair "fail") (has "failback" $work)) }}
  {{- $repair = "recreate" }}
{{- end }}
{{- $copiesCommits := ne (toString ($mirror.groups).sync) "false" }}
{{- $prefix := ($mirror.topics).prefix | default "" }}
{{- $needs := dict
  "Always" true
  "Markers" true
  "OldMarkers" false
  "SourceGroupConfigs" true
  "GroupConfigs" true
  "Acls" (or ($mirror.acls).include (eq (toString $mirror.read_only) "acl") (ne (toString ($mirror.policy).fence_standby) "false"))
  "Quotas" ($mirror.quotas).sync
  "CarriedCommits" (and $copiesCommits $prefix)
  "Commits" $copiesCommits
  "SameNames" (not $prefix)
  "Repair" (ne $repair "fail")
  "Rescue" (and (ne $repair "fail") (ne (toString ($mirror.policy).rescue) "false"))
  "Recreation" (eq $repair "recreate")
  "KeepDeleted" ($mirror.policy).keep_deleted
  "Takeover" $takesOver
  "Switch" (has "switch" $work)
  "Replay" (has "replay" $work)
  "Drill" (has "drill" $work)
  "DrillCommits" (and (has "drill" $work) $copiesCommits)
}}

{{- $patterns := $values.strimzi.topics | default ($mirror.topics).include | default list }}
{{- $originals := include "truemirror.scopes" (dict "type" "topic" "patterns" $patterns) | fromJsonArray }}
{{- $topics := list }}
{{- range $originals }}
  {{- $topics = append $topics (print (ternary $prefix "" (eq $.side "destination")) .) }}
{{- end }}
{{- $groups := include "truemirror.scopes" (dict "type" "group" "patterns" (($mirror.groups).include | default ".*")) | fromJsonArray }}
{{- $stateTopics := list (($config.state).topic | default "__mirror_state") }}
{{- if has "__mirror_state" $stateTopics }}
  {{- $stateTopics = append $stateTopics "__truemirror_state" }}
{{- end }}
{{- $resources := dict
  "Topics" (dict "topic" $topics)
  "Originals" (dict "topic" $originals)
  "StateTopic" (dict "topic" $stateTopics)
  "RescueTopics" (dict "topic" (list "__truemirror_rescue.*"))
  "ReplayJournal" (dict "topic" (list "__truemirror_replays"))
  "DrillTopics" (dict "topic" (list "truemirror-drill-*"))
  "AllTopics" (dict "topic" (list "*"))
  "Groups" (dict "group" (ternary $groups list $copiesCommits))
  "OwnGroup" (dict "group" (list (($config.group).id | default "truemirror")))
  "DrillGroups" (dict "group" (list "truemirror-drill-*"))
  "AllGroups" (dict "group" (list "*"))
  "ReplayIds" (dict "transactionalId" (list "truemirror-replay-*"))
  "AllTransactionalIds" (dict "transactionalId" (list "*"))
  "Cluster" (dict "cluster" (list "*"))
}}

{{- range $right := .root.Files.Get "files/rights.yaml" | fromYamlArray }}
  {{- if not (and (hasKey $needs $right.when) (hasKey $resources $right.resource)) }}
    {{- fail (printf "_rights.tpl does not know %s or %s of files/rights.yaml" $right.when $right.resource) }}
  {{- end }}
  {{- if get $needs $right.when }}
    {{- range $type, $scopes := get $resources $right.resource }}
      {{- range $scopes }}
        {{- $key := printf "%s %s" $type . }}
        {{- $_ := set $.rights $key (concat (get $.rights $key | default list) (get $right $.side) | uniq) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The values of `check --for`, as a JSON list. A pair needs all of them. */}}
{{- define "truemirror.work" }}
{{- ternary (.Values.strimzi.for | default list) (list "drill" "failback" "switch" "replay") (not .Values.site) | toJson }}
{{- end }}

{{/* The entries of authorization.acls. */}}
{{- define "truemirror.acls" }}
{{- $goesBack := include "truemirror.work" . | fromJsonArray | has "failback" }}
{{- $rights := dict }}
{{- range $mirror := compact (values (.Values.mirrors | default dict)) }}
  {{- range ternary (list "source" "destination") (list $.Values.strimzi.side) $goesBack }}
    {{- include "truemirror.addRights" (dict "root" $ "mirror" $mirror "side" . "rights" $rights) }}
  {{- end }}
{{- end }}

{{- range $key, $operations := $rights }}
  {{- /* A resource is left out if wider scopes have all of its operations. */}}
  {{- $own := $operations }}
  {{- range $length := until (add1 (len $key) | int) }}
    {{- $wider := print (trunc $length $key) "*" }}
    {{- range ternary list (get $rights $wider | default list) (eq $wider $key) }}
      {{- $own = without $own . }}
    {{- end }}
  {{- end }}
  {{- if $own }}
    {{- $type := splitList " " $key | first }}
    {{- $scope := trimPrefix (print $type " ") $key }}
    {{- if eq $type "cluster" }}
- resource: {type: cluster}
    {{- else if and (ne $scope "*") (hasSuffix "*" $scope) }}
- resource: {type: {{ $type }}, name: {{ trimSuffix "*" $scope | quote }}, patternType: prefix}
    {{- else }}
- resource: {type: {{ $type }}, name: {{ quote $scope }}}
    {{- end }}
  operations: [{{ sortAlpha $operations | join ", " }}]
  {{- end }}
{{- end }}
{{- end }}

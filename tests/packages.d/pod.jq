# Makes pod number $node of a StatefulSet, which Podman can't do itself.
# Directories in $folder stand in for secrets and volume claims.
select(.kind == "StatefulSet")
| .spec.volumeClaimTemplates as $claims
| {apiVersion: "v1", kind: "Pod", metadata: {name: "\(.metadata.name)-\($node)"}} * .spec.template
| .metadata.labels["apps.kubernetes.io/pod-index"] = $node
| .spec.containers[].args[] |= gsub("\\$\\(NODE\\)"; $node)
| .spec.volumes[] |= {name, hostPath: {path: "\($folder)/\(.secret.secretName)"}}
| .spec.volumes += [$claims[].metadata | {name, hostPath: {path: "\($folder)/\(.name)-\($node)"}}]
# Podman would publish these on the host, where three pods would clash.
| del(.spec.containers[].ports)

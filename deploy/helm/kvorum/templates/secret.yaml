{{- /*
The Secret is a hook of the installation, so no upgrade, rollback or uninstallation touches it. It is generated only
where Helm can see that it is missing. `helm template` sees nothing, and would generate another one each time.
*/}}
{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- if not (or .Values.secret.existing (lookup "v1" "Secret" $namespace $name)) }}
{{- /* Only a user who may create the namespace gets to the second question. */}}
{{- if or (lookup "v1" "ServiceAccount" $namespace "default") (lookup "v1" "Namespace" "" "default") }}
{{- if or .Release.IsUpgrade (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name)) }}
  {{- fail (printf "The Secret %s is missing, and a new one would not fit the existing cluster or its volumes. Restore it, or name yours in secret.existing." $name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-install
    # By default Helm would delete a Secret that has appeared meanwhile.
    helm.sh/hook-delete-policy: hook-failed
stringData:
  {{ quote .Values.secret.secretKey }}: {{ randBytes 32 | sha256sum | quote }}
  {{ quote .Values.secret.passwordKey }}: {{ randAlphaNum 32 | quote }}
{{- end }}
{{- end }}

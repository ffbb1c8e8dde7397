{{ with secret "secret/shop/db" -}}
version = {{ .Data.metadata.version }}
user = {{ .Data.data.user | toUpper }}
password = {{ .Data.data.password | base64Encode }}
all = {{ .Data.data | toJSON }}
hash = {{ .Data.data.password | sha256Hex }}
port = {{ .Data.data.port | sprig_default "5432" }}
{{ end -}}
{{ with secret "secret/shop/db?version=1" }}first = {{ .Data.data.password }}{{ end }}
region = {{ envOrDefault "NO_SUCH_REGION" "eu" }}

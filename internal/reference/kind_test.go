package reference

import (
	"bytes"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// A value's shape used to take precedence over its name, and every URL without a user was a
// setting.
func TestClassify(t *testing.T) {
	const whole, url = "the whole value", "postgres://app:example@db/app"
	for _, c := range []struct {
		name, value string
		declared    Kind
		want        string
	}{
		{"DB_HOST", url, Setting, "example"},
		{"REGION", "eu-west-1", Setting, ""},
		{"PORT", "8080", Credential, whole},
		{"USE_PASSWORD", "true", "", ""},
		{"TOKEN_TTL", "long", "", ""},
		{"TOKEN_EXPIRY", "15m", "", ""},
		{"AUTH_HEADER", "Bearer example", "", whole},
		{"ADMIN_PASSWORD", "48213", "", whole},
		{"WEBHOOK", "https://chat.example/a/b", "", whole},
		{"ALERTS", "https://chat.example/services/T0/exampleexample0001", "", whole},
		{"API", "https://a-long-name-of-a-host.example/v1/orders", "", ""},
		{"AWS_BUCKET", "shop-uploads-eu-1", "", ""},
		{"AWS_BUCKET", "shop-a1b2c3d4", "", whole},
		{"SECRET_BUCKET", "shop", "", whole},
		{"BITBUCKET", "example", "", whole},
		{"MAIL_FROM", "no-reply@shop.example", "", ""},
		{"MAIL_FROM", "shop:example@mail.example", "", whole},
		{"MAIL_FROM", "a1b2c3d4@mail.example", "", whole},
		{"DB_CONNECTION", "pgsql", "", ""},
		{"DB_CONNECTION", "pgsql", Credential, "pgsql"},
		{"DB_CONNECTION", "app/example@db", "", whole},
		{"DB_CONNECTION", "example_driver=pgsql", "", whole},
		{"DB_CONNECTION", url, "", "example"},
		{"DB_PW", "postgres", "", whole},
		{"JWT_SECRET_USER", strings.Repeat("3b1f", 8), "", whole},
		{"JWT_SECRET_USER", strings.Repeat("3b1f", 8), Setting, ""},
		{"DB_PASSWORD_USER", "a1B2!c3D4", "", whole},
		{"API_TOKEN_NAME", "a1b2c3d4-aaaa-4aaa-8aaa-a1b2c3d4e5f6", "", whole},
		{"CHAT_WEBHOOK_PATH", "/hooks/a1B2c3D4e5", "", whole},
		{"FILE", "db_password=example\njwt_secret_user=a1B2c3D4e5\nkey_type=ed25519", "", "examplea1B2c3D4e5"},
		{"CHAT_WEBHOOK_PATH", "/hooks/notifications", "", ""},
		{"TLS_KEY_FILE", "/etc/letsencrypt/live/shop.example/privkey2026.pem", "", ""},
		{"SECRET_NAME", "shop-production-databaseCredentials-v2", "", ""},
		{"KEY_ALGORITHM", "secp256k1,RS256,argon2id", "", ""},
		{"TOKEN_TTL", "2592000000", "", ""},
		{"AWS_ACCESS_KEY_ID", "A1B2C3D4E5F6G7H8", "", ""},
		{"DB_USER", "u1a2b3c4d5", "", ""},
		{"WORKERS", "4", "", ""},
		{"REGION", "eu-west-1", "", whole},
	} {
		if c.want == whole {
			c.want = c.value
		}
		if got, _ := Classify(c.name, []byte(c.value), c.declared); string(bytes.Join(got, nil)) != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestCredentialsInTheTextOfAReference(t *testing.T) {
	for text, want := range map[string]string{
		"postgres://app:example@${HOST}/app":                           "example",
		"postgres://app:${PASSWORD|url}@db-1.internal.example:5432/db": "",
		"postgres://app:${PASSWORD}@db/db?application_name=orders":     "",
		"https://${HOST}/hooks/exampleexample0001":                     "exampleexample0001",
		"postgresql+psycopg2://app:${PASSWORD}@db/db":                  "",
		"Bearer ${TOKEN}": "",
	} {
		parts, err := Parse(text)
		if got := InText(&conclavev1.Reference{Parts: parts}, ""); err != nil || string(bytes.Join(got, nil)) != want {
			t.Errorf("%s: got %q, %v", text, got, err)
		}
	}
}

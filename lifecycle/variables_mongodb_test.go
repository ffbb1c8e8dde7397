package lifecycle_test

import (
	"net/http/httptest"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func TestAMongoDBURLGetsTheAuthSourceOfItsRole(t *testing.T) {
	s := newServiceWithRoles(t)
	noDatabase := httptest.NewServer(nil)
	t.Cleanup(noDatabase.Close)
	s.Write("database/config/mongo", `{"plugin_name": "mongodb", "connection_url": "mongodb://%s", "allowed_roles": "*", "verify_connection": false}`, noDatabase.Listener.Addr())
	const role = "database/creds/web.dev.mongo"
	const login = "${" + role + "#username|url}:${" + role + "#password|url}@"
	for _, tt := range []struct{ db, scheme, rest, want string }{
		{"", "mongodb://", "u:p@a:1,b:2/shop?replicaSet=rs", "a:1,b:2/shop?replicaSet=rs&authSource=admin"},
		{"shop", "mongodb://", "a/shop?authsource=admin;w=1", "a/shop?w=1&authSource=shop"},
		{"shop", "mongodb+srv://", "db.example", "db.example/?authSource=shop"},
		{"a&b", "mongodb://", "a?authMechanism=PLAIN&authSource=$external&tls=true", "a/?tls=true&authSource=a%26b"},
	} {
		s.Write("database/roles/web.dev.mongo", `{"db_name": "mongo", "creation_statements": %q}`, `{"db": "`+tt.db+`", "roles": [{"role": "read", "db": "other"}]}`)
		for _, given := range []string{tt.scheme + tt.rest, ""} {
			s.Op(engine.Write, dev, fromRole("URL", role, given))
			if got := reference.Text(s.Must(engine.Read, config, new(conclavev1.GetRequest)).(*conclavev1.GetResponse).References[0]); got != tt.scheme+login+tt.want {
				t.Errorf("%s became %s", tt.rest, got)
			}
		}
	}
	s.expect(s.Op(engine.Write, dev, fromRole("URL", shopRole, "")), "is a MongoDB role")
}

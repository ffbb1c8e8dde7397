package mongodb

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/dns"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/wiremessage"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

func contains(t *testing.T, input string, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("%s: got %v, want %q", input, got, want)
	}
}

func TestURLs(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"mongodb://{{username}}:{{password}}@A,[::1]:2/shop?ssl=true&replicaSet=rs&w=1": "mongodb://a:27017,[::1]:2/shop?authSource=users&replicaSet=rs&tls=true",

		"mongodb+srv://db.example?authSource=other":     "mongodb+srv://db.example/admin?authSource=users&tls=true",
		"mongodb://a/?authMechanism=MONGODB-AWS":        "must be SCRAM",
		"mongodb://a/?w=1;AUTHMECHANISM=MONGODB%2DOIDC": "must be SCRAM",
		"mongodb://a/?authMechanism=GSSAPI":             "must be SCRAM",
		"mongodb://a/?authMechanism=PLAIN":              "must be SCRAM",
		"mongodb://a/?authMechanismProperties=A:b":      "does not support",
		"mongodb://a/?tlsCAFile=ca.pem":                 "does not support",
		"mongodb://a/?tlsCertificateKeyFile=key.pem":    "does not support",
		"mongodb://a/?tls=true&ssl=false":               "disables TLS",
		"mongodb://a,b/?directConnection=true":          "one host",
		"mongodb://other:{{password}}@a":                "set the field username",
		"mongodb://%2Fnowhere.sock":                     "must have the form",
		"mongodb://a:70000":                             "must have the form",
		"mongodb+srv://a:1":                             "must have the form",
		"":                                              "must have the form",
	} {
		d, err := details(&driver.Settings{URL: url, Creation: []string{`{"db": "users", "roles": [{"role": "read"}]}`}})
		if err != nil {
			contains(t, url, err, want)
		} else {
			contains(t, url, &d.URL, want)
		}
	}
}

func TestInvalidStatements(t *testing.T) {
	t.Parallel()
	const roles = `{"roles": [{"role": "read"}]`
	for _, text := range []string{`{}`, `null`, roles, roles + `}{}`, roles + `, "authenticationRestrictions": []}`, roles + `, "db": "{{name}}"}`, `{"roles": [{}]}`} {
		contains(t, text, checkStatements(&driver.Statements{Creation: []string{text}}), "one JSON object")
	}
}

func TestUnusedStatementsAreAccepted(t *testing.T) {
	t.Parallel()
	for _, text := range []string{`{"db": "admin"}`, `{"dropUser": "{{name}}"}`, `db.changeUserPassword("app", "{{password}}")`} {
		list := []string{text}
		contains(t, text, checkStatements(&driver.Statements{Renewal: list, Revocation: list, Rollback: list, Rotation: list}), "<nil>")
	}
}

func TestSeedList(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ target, text, want string }{
		{"a.shop.example.", "authSource=other&replicaSet=rs", "<nil> [a.shop.example:1] map[authsource:admin replicaset:rs]"},
		{"a.other.example.", "", "invalid"},
		{"a.shop.example.", "authMechanism=MONGODB-AWS", "invalid"},
	} {
		c, _ := parse(&driver.Settings{URL: "mongodb+srv://db.shop.example/?authSource=admin"})
		err := c.resolve(&dns.Resolver{
			LookupSRV: func(_, _, _ string) (string, []*net.SRV, error) {
				return "", []*net.SRV{{Target: tt.target, Port: 1}}, nil
			},
			LookupTXT: func(string) ([]string, error) { return []string{tt.text}, nil },
		})
		contains(t, tt.target, fmt.Sprint(err, c.hosts, c.options), tt.want)
	}
}

func TestOutboundGuardApplies(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = open(t.Context(), &driver.Settings{URL: "mongodb://" + l.Addr().String(), Dial: outbound.Terms{}.Dial})
	contains(t, "loopback", err, "address is blocked")
}

func TestResponsesAreBounded(t *testing.T) {
	t.Parallel()
	valid := append(wiremessage.AppendHeader(nil, 19, 0, 0, wiremessage.OpMsg), "abc"...)
	for size, code := range map[int32]wiremessage.OpCode{maxResponse + 1: wiremessage.OpMsg, 4: wiremessage.OpMsg, 100: wiremessage.OpCompressed} {
		ours, theirs := net.Pipe()
		go func() {
			_, _ = theirs.Write(wiremessage.AppendHeader(valid[:19:19], size, 0, 0, code))
			_ = theirs.Close()
		}()
		d := &dialer{config: &config{Settings: &driver.Settings{Dial: func(context.Context, string, string) (net.Conn, error) { return ours, nil }}}}
		conn, _ := d.DialContext(t.Context(), "", "")
		if got, err := io.ReadAll(conn); string(got) != string(valid) || err != errResponse {
			t.Errorf("size %d: read %q, %v", size, got, err)
		}
		_ = conn.Close()
	}
}

func FuzzSettings(f *testing.F) {
	f.Add("mongodb://{{username}}:{{password}}@a:1,b/shop?tls=true", `{"w": 2}`, `{"roles": [{"role": "read"}]}`)
	f.Add("mongodb://ö", "", "")
	f.Fuzz(func(t *testing.T, url, concern, creation string) {
		s := &driver.Settings{URL: url, Fields: map[string]string{"write_concern": concern}, Creation: []string{creation}}
		if d, err := details(s); err == nil {
			// String would percent-encode a host that is not ASCII, which connection_url does not
			// allow.
			if _, err := parse(&driver.Settings{URL: d.URL.Scheme + "://" + d.URL.Host + d.URL.RequestURI()}); err != nil {
				t.Errorf("%s: %v", &d.URL, err)
			}
		}
	})
}

//go:build accept && linux

package lost

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// withdrawal prepares some access. It returns how to use it, and how to withdraw it.
type withdrawal func(w *world) (use, withdraw func() error)

func tokenBy(route, field string) withdrawal {
	return func(w *world) (_, _ func() error) {
		who, accessor := w.token("auth/token/create")
		return w.reads(who), w.operator("write", "auth/token/"+route, fields{field: fields{"token": who.token, "accessor": accessor}[field]})
	}
}

func tokensOfRole(verb, prefix string) withdrawal {
	return func(w *world) (_, _ func() error) {
		role := w.name()
		w.write("auth/token/roles/"+role, fields{"allowed_policies": "reader", "orphan": true})
		who, _ := w.token("auth/token/create/" + role)
		return w.reads(who), w.operator(verb, prefix+role, nil)
	}
}

func secretIDBy(field string) withdrawal {
	return func(w *world) (_, _ func() error) {
		role := w.appRole()
		secret, login := w.secretID(role)
		return login, w.operator("write", "auth/approle/role/"+role+"/"+strings.ReplaceAll(field, "_", "-")+"/destroy", fields{field: secret[field]})
	}
}

func leaseBy(path func(id string, accessor any) string) withdrawal {
	return func(w *world) (_, _ func() error) {
		who, accessor := w.token("auth/token/create")
		id, exists := w.lease(who)
		return exists, w.operator("write", "sys/leases/"+path(id, accessor), nil)
	}
}

func certificateBy(route string, names ...string) withdrawal {
	return func(w *world) (_, _ func() error) {
		issued, in := w.write("pki/issue/any", fields{"common_name": "a.example"}), fields{}
		for _, name := range names {
			in[name] = issued[name]
		}
		block, _ := pem.Decode([]byte(issued["certificate"].(string)))
		leaf, err := x509.ParseCertificate(block.Bytes)
		check(w.T, err)
		return func() error {
			der, _ := base64.StdEncoding.DecodeString(w.do("read", "pki/crl", nil)["body"].(string))
			if bytes.Contains(der, leaf.SerialNumber.Bytes()) {
				return errors.New("it is on the CRL")
			}
			return nil
		}, w.operator("write", "pki/"+route, in)
	}
}

// crlOf revokes a certificate by a CRL, of which an earlier version can exist.
func crlOf(before bool) withdrawal {
	return func(w *world) (_, _ func() error) {
		name := w.name()
		issuer := testca.New(w.T, name)
		leaf := issuer.Issue(x509.Certificate{Subject: pkix.Name{CommonName: name}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
		w.write("auth/cert/certs/"+name, fields{"certificate": issuer.PEM(), "allowed_common_names": name})
		login := w.request(caller{certificate: leaf.PEM(), key: leaf.KeyPEM()}, "write", "auth/cert/login", nil)
		w.repairs = append(w.repairs, func() {
			w.write("auth/cert/crls/"+name, fields{"crl": issuer.Revoke(3)})
			check(w.T, login())
		})
		if before {
			w.write("auth/cert/crls/"+name, fields{"crl": issuer.Revoke(1)})
		}
		return login, w.operator("write", "auth/cert/crls/"+name, fields{"crl": issuer.Revoke(2, leaf)})
	}
}

// withdrawals must stay in force. The keys are routes, optionally with a comma and a variant. A
// first use is lost too.
var withdrawals = map[string]withdrawal{
	"write auth/token/revoke":                              tokenBy("revoke", "token"),
	"write auth/token/revoke-accessor":                     tokenBy("revoke-accessor", "accessor"),
	"write auth/token/revoke-orphan":                       tokenBy("revoke-orphan", "token"),
	"delete auth/token/roles/*":                            tokensOfRole("delete", "auth/token/roles/"),
	"write sys/leases/revoke-prefix/auth/*":                tokensOfRole("write", "sys/leases/revoke-prefix/auth/token/create/"),
	"write auth/approle/role/+/secret-id/destroy":          secretIDBy("secret_id"),
	"write auth/approle/role/+/secret-id-accessor/destroy": secretIDBy("secret_id_accessor"),
	"write sys/leases/revoke/*":                            leaseBy(func(id string, _ any) string { return "revoke/" + id }),
	"write sys/leases/revoke-prefix/*":                     leaseBy(func(id string, _ any) string { return "revoke-prefix/" + path.Dir(id) }),
	"write sys/leases/revoke-holder/*":                     leaseBy(func(_ string, accessor any) string { return fmt.Sprint("revoke-holder/token/", accessor) }),
	"write pki/revoke":                                     certificateBy("revoke", "serial_number"),
	"write pki/revoke-with-key":                            certificateBy("revoke-with-key", "serial_number", "private_key"),
	"write auth/cert/crls/*, updated":                      crlOf(true),
	"write auth/cert/crls/*, new":                          crlOf(false),
	"write auth/token/revoke-self": func(w *world) (_, _ func() error) {
		who, _ := w.token("auth/token/create")
		return w.reads(who), w.request(who, "write", "auth/token/revoke-self", nil)
	},
	"write auth/token/revoke, in a namespace": func(w *world) (_, _ func() error) {
		w.write("sys/namespaces/team", nil)
		who, _ := w.token("team/auth/token/create")
		return w.request(who, "read", "team/auth/token/lookup-self", nil), w.operator("write", "team/auth/token/revoke", fields{"token": who.token})
	},
	"delete auth/userpass/users/+": func(w *world) (_, _ func() error) {
		name, login := w.user()
		return login, w.operator("delete", "auth/userpass/users/"+name, nil)
	},
	"write auth/userpass/users/+/password": func(w *world) (_, _ func() error) {
		name, login := w.user()
		return login, w.operator("write", "auth/userpass/users/"+name+"/password", fields{"password": rand.Text()})
	},
	"write identity/entity/id/*, disabling": func(w *world) (_, _ func() error) {
		name, login := w.user()
		return login, func() error {
			alias := fields{"alias_name": name, "alias_mount_accessor": w.do("read", "sys/auth/userpass", nil)["accessor"]}
			return w.operator("write", fmt.Sprint("identity/entity/id/", w.write("identity/lookup/entity", alias)["id"]), fields{"disabled": true})()
		}
	},
	"write sys/breakglass/orders/+/approve, disabling": func(w *world) (_, _ func() error) {
		name, login := w.user()
		check(w.T, login())
		return login, func() error { return w.order("INC-1", "revoke,disable", "alias="+name) }
	},
	"write sys/breakglass/orders/+/approve, revoking": func(w *world) (_, _ func() error) {
		role := w.appRole()
		secret, login := w.secretID(role)
		out, err := w.as(caller{}, "write", "auth/approle/login", fields{"role_id": w.do("read", "auth/approle/role/"+role+"/role-id", nil)["role_id"], "secret_id": secret["secret_id"]})
		check(w.T, err)
		who := caller{token: out["client_token"].(string)}
		_, exists := w.lease(who)
		return func() error {
			if err := login(); err != nil && w.reads(who)() != nil && exists() != nil {
				return err
			}
			return nil
		}, func() error { return w.order("INC-2", "revoke", "role=auth/approle/role/"+role) }
	},
	"delete sys/apps/+/+/+": func(w *world) (_, _ func() error) {
		w.cluster.Run("", "app", "create", "sales/shop", "--env", "prod", "--identity", "approle")
		return w.operator("write", "auth/approle/role/app.sales.shop.prod/secret-id", nil), w.command("app", "remove", "shop", "--yes")
	},
	"delete sys/apps/+/+/+/identities/+": func(w *world) (_, _ func() error) {
		w.cluster.Run("", "app", "create", "sales/till", "--env", "prod", "--identity", "approle")
		w.cluster.Run("", "app", "identity", "add", "sales/till", "--env", "prod", "--identity", "approle", "--id", "batch")
		return w.operator("write", "auth/approle/role/app.sales.till.prod.batch/secret-id", nil),
			w.command("app", "identity", "remove", "sales/till", "--env", "prod", "--id", "batch", "--yes")
	},
	"delete sys/apps/+/+/+/servers/+": func(w *world) (_, _ func() error) {
		const app = "sys/apps/sales/kiosk/prod"
		w.write(app, fields{"identity": "cert"})
		who := w.enroll(w.write(app+"/credential", nil)["credential"].(string))
		chain, err := ca.ParseCertificates([]byte(who.certificate))
		check(w.T, err)
		return w.request(who, "read", "sys/enrollment/self", nil), w.operator("delete", app+"/servers/"+ca.Serial(chain[0]), nil)
	},
	"write sys/teams/+/remove": func(w *world) (_, _ func() error) {
		name, isAdmin := w.team()
		return isAdmin, w.command("team", "remove", name, "userpass:"+name)
	},
	"write sys/teams/+/+/remove": func(w *world) (_, _ func() error) {
		name, isAdmin := w.team()
		return isAdmin, w.operator("write", "sys/teams/"+name+"/dev/remove", fields{"member": "userpass:" + name})
	},
	"delete sys/teams/+": func(w *world) (_, _ func() error) {
		name, isAdmin := w.team()
		return isAdmin, w.command("team", "delete", name, "--yes")
	},
	"write sys/teams/+/add, demoting": func(w *world) (_, _ func() error) {
		name, isAdmin := w.team()
		return isAdmin, w.command("team", "add", name, "userpass:"+name, "--role", "viewer", "--env", "dev")
	},
	"write sys/teams/+/remove-environment": func(w *world) (_, _ func() error) {
		name, isAdmin := w.team()
		w.write("sys/teams/"+name, fields{"environments": []string{"qa"}})
		w.write("secret/data/"+name+"/shop/dev/key", fields{"data": fields{"k": "v"}})
		return isAdmin, w.command("team", "env", "remove", name, "dev", "--purge", "--yes")
	},
	"write sys/access/offboard": func(w *world) (_, _ func() error) {
		name, login := w.user()
		return login, w.command("access", "offboard", "userpass:"+name, "--yes")
	},
	"delete sys/certificates/*": func(w *world) (_, _ func() error) {
		who, serial := w.identityIn(w.certificate(w.name(), "--policy", "reader"))
		return w.reads(who), w.operator("delete", "sys/certificates/"+serial, nil)
	},
	"write sys/enrollment/revoke-self": func(w *world) (_, _ func() error) {
		who := w.enroll(w.write("sys/enrollment/tokens", fields{"name": w.name(), "policies": []string{"reader"}})["token"].(string))
		return w.reads(who), w.request(who, "write", "sys/enrollment/revoke-self", nil)
	},
	"delete sys/enrollment/tokens/+": func(w *world) (_, _ func() error) {
		id := w.write("sys/enrollment/tokens", fields{"name": w.name(), "policies": []string{"reader"}})["id"].(string)
		return func() error {
			if !strings.Contains(fmt.Sprint(w.do("read", "sys/enrollment/tokens", nil)), id) {
				return errors.New("it is not listed")
			}
			return nil
		}, w.operator("delete", "sys/enrollment/tokens/"+id, nil)
	},
	"delete sys/sharing/*": func(w *world) (_, _ func() error) {
		name := w.name()
		w.write("identity/entity/name/"+name, nil)
		who, _ := w.identityIn(w.certificate(name, "--policy", "default", "--entity", name))
		w.write("sys/sharing/secret/plain", fields{"with": name})
		return w.reads(who), w.operator("delete", "sys/sharing/secret/plain", fields{"with": name})
	},
	"write transit/keys/+/config, disabling": func(w *world) (_, _ func() error) {
		w.write("transit/keys/key", nil)
		return w.operator("write", "transit/encrypt/key", fields{"plaintext": "eA=="}), w.operator("write", "transit/keys/key/config", fields{"disabled": true})
	},
	"write sys/sync/+/pause": func(w *world) (_, _ func() error) {
		settings, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(destinationtest.AWS(w.T).Settings)
		check(w.T, err)
		w.write("sys/sync/out", fields{"path": "secret/synced", "environment": "prod", "prefix": "out/", "destination": json.RawMessage(settings)})
		return func() error {
			if regexp.MustCompile("state:(paused|stopped)").MatchString(fmt.Sprint(w.do("read", "sys/sync/out", nil))) {
				return errors.New("it is paused")
			}
			return nil
		}, w.operator("write", "sys/sync/out/pause", nil)
	},
}

func (w *world) enroll(token string) caller {
	file := filepath.Join(w.TempDir(), "identity.json")
	w.cluster.Run(token, "enroll", "--context", file)
	var saved struct{ Certificate, Key string }
	text, err := os.ReadFile(file)
	check(w.T, errors.Join(err, json.Unmarshal(text, &saved)))
	return caller{certificate: saved.Certificate, key: saved.Key}
}

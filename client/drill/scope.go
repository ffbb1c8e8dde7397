package drill

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

const (
	secretName = "canary"
	rolePath   = "auth/approle/role/canary"
	// life bounds the credentials of a drill that was killed, and with them its accounts.
	life = time.Hour
)

type fields = map[string]any

// scope is a namespace with a secret and callers who read it, and a certificate of the same name
// that holds database accounts.
type scope struct {
	drill    *drill
	name     string
	operator *client.Client
	value    string
	secretID string
	callers  map[string]client.Config
	leases   []string
	// planted has the first value of each step's credential, by engine.
	planted map[string][]byte
}

func (d *drill) connect(config client.Config) (*client.Client, error) {
	c, err := client.New(config)
	if err == nil {
		d.undo = append(d.undo, func(context.Context) error { return c.Close() })
	}
	return c, err
}

// removeLater deletes a path at the end of the drill.
func (d *drill) removeLater(path string) {
	d.undo = append(d.undo, func(ctx context.Context) error {
		_, err := d.operator.Call(ctx, "delete", path, nil)
		return err
	})
}

func (d *drill) build(ctx context.Context, name string) (s *scope, err error) {
	if _, err := d.operator.Call(ctx, "write", "sys/namespaces/"+name, fields{"description": "created by a break-glass drill; safe to delete after an hour"}); err != nil {
		return nil, err
	}
	d.removeLater("sys/namespaces/" + name)
	s = &scope{drill: d, name: name, value: rand.Text()}
	inside := d.config
	inside.Namespace = name
	if s.operator, err = d.connect(inside); err != nil {
		return nil, err
	}
	if err := s.mount(ctx, "secret", "kv"); err != nil {
		return nil, err
	}
	for _, step := range []struct {
		path  string
		input fields
	}{
		{"secret/data/" + secretName, fields{"data": fields{"password": s.value}}},
		{"secret/metadata/" + secretName, fields{"class": "password"}},
		{"sys/rotation/policies/canary", fields{"path": "secret/" + secretName, "max_age": "1d", "rotator": "generate"}},
		{"sys/policies/acl/canary", fields{"policy": `path "secret/*" { capabilities = ["read"] } path "` + mountPrefix + `*" { capabilities = ["read"] }`}},
		{"sys/auth/approle", fields{"type": "approle"}},
		{rolePath, fields{"role_id": name, "token_policies": "canary", "token_ttl": life.String(), "secret_id_ttl": life.String()}},
	} {
		if _, err := s.operator.Call(ctx, "write", step.path, step.input); err != nil {
			return nil, fmt.Errorf("%s/%s: %w", name, step.path, err)
		}
	}
	token, err := s.login(ctx)
	if err != nil {
		return nil, err
	}
	batch, err := s.write(ctx, "auth/token/create-orphan", fields{"type": "batch", "policies": "canary", "ttl": life.String()}, "client_token")
	if err != nil {
		return nil, err
	}
	certified, err := s.certify(ctx)
	if err != nil {
		return nil, err
	}
	s.callers = map[string]client.Config{"token": s.bearing(token), "batch token": s.bearing(batch), "certificate": certified}
	return s, s.lease(ctx, certified)
}

// write returns one field of the answer.
func (s *scope) write(ctx context.Context, path string, input fields, field string) (string, error) {
	text, err := s.operator.Call(ctx, "write", path, input)
	var out fields
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	value, _ := out[field].(string)
	return value, err
}

func (s *scope) login(ctx context.Context) (token string, err error) {
	if s.secretID, err = s.write(ctx, rolePath+"/secret-id", fields{}, "secret_id"); err != nil {
		return "", err
	}
	return s.loginAgain(ctx)
}

func (s *scope) loginAgain(ctx context.Context) (token string, err error) {
	return s.write(ctx, "auth/approle/login", fields{"role_id": s.name, "secret_id": s.secretID}, "client_token")
}

// bearing is the way into the scope with a token, and nothing of the operator's identity.
func (s *scope) bearing(token string) client.Config {
	c := s.drill.config.WithoutIdentity()
	c.Context, c.FailFast, c.Namespace, c.Token = "", true, s.name, token
	return c
}

func (s *scope) certify(ctx context.Context) (config client.Config, err error) {
	request := &conclavev1.IssueCertificateRequest{Name: s.name, Role: conclavev1.Role_ROLE_CLIENT, TtlSeconds: uint64(life / time.Second)}
	for _, path := range append([]string{s.name + "/secret/*"}, s.drill.Databases...) {
		request.Grants = append(request.Grants, &conclavev1.Grant{Path: path, Capabilities: []string{"read"}})
	}
	key, err := ca.NewKey()
	if err != nil {
		return config, err
	}
	text, err := ca.EncodeKey(key)
	if err != nil {
		return config, err
	}
	if request.CertificateRequest, err = ca.Request(key); err != nil {
		return config, err
	}
	issued, err := s.drill.operator.Sys().IssueCertificate(ctx, request)
	if err != nil {
		return config, err
	}
	s.drill.removeLater("sys/certificates/" + issued.Serial)
	config = s.bearing("")
	config.Certificate, config.Key = ca.EncodeCertificates(issued.Certificate), bytes.Clone(text.Expose())
	return config, nil
}

// lease gets an account of each database. They end with the certificate.
func (s *scope) lease(ctx context.Context, certified client.Config) error {
	certified.Namespace = ""
	holder, err := s.drill.connect(certified)
	if err != nil {
		return err
	}
	for _, path := range s.drill.Databases {
		out, err := holder.Generic().Call(ctx, &conclavev1.CallRequest{Verb: "read", Path: path})
		if err == nil && out.Lease == nil {
			err = errors.New("the path returns no lease; specify one such as database/creds/ro")
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		s.leases = append(s.leases, out.Lease.Id)
	}
	return nil
}

func (s *scope) read(ctx context.Context, as client.Config) (string, error) {
	c, err := s.drill.connect(as)
	if err != nil {
		return "", err
	}
	secret, err := c.KV("").Get(ctx, secretName)
	var value struct{ Password string }
	if err == nil {
		err = secret.Decode(&value)
	}
	return value.Password, err
}

func isRefusal(err error) bool {
	return errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrUnauthenticated)
}

// refusesLogin wants the order itself to refuse: the secret id is revoked besides.
func (s *scope) refusesLogin(ctx context.Context) error {
	if _, err := s.loginAgain(ctx); !errors.Is(err, client.ErrBreakGlassOrder) || client.FromError(err).Details()["order"] != s.drill.report.Order {
		return cmp.Or(err, errors.New("a login succeeded"))
	}
	return nil
}

func (s *scope) untouched(ctx context.Context) error {
	for kind, config := range s.callers {
		if value, err := s.read(ctx, config); err != nil || value != s.value {
			return fmt.Errorf("the %s of %s: %w", kind, s.name, cmp.Or(err, errors.New("its secret has changed")))
		}
	}
	for _, id := range s.leases {
		if _, err := s.drill.operator.Call(ctx, "write", "sys/leases/lookup", fields{"lease_id": id}); err != nil {
			return fmt.Errorf("a lease of %s: %w", s.name, err)
		}
	}
	return nil
}

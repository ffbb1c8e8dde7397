package database

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

func TestCertificatesOfAccounts(t *testing.T) {
	t.Parallel()
	m, f := mounted(t)
	ca := testca.New(t, "database")
	now := time.Now().Truncate(time.Second)
	m.Now = func() time.Time { return now }
	for kind, want := range map[string]x509.PublicKeyAlgorithm{"": x509.RSA, "ec": x509.ECDSA, "ed25519": x509.Ed25519} {
		call(t, m, engine.Write, "roles/tls", &conclavev1.DatabaseRole{
			DbName: "db", DefaultTtl: 3600, CredentialType: byCertificate,
			CredentialConfig: map[string]string{"ca_cert": ca.PEM(), "ca_private_key": ca.KeyPEM(), "key_type": kind},
		})
		shown := call(t, m, engine.Read, "roles/tls", none).(*conclavev1.DatabaseRole)
		if shown.CredentialConfig["ca_private_key"] != "" {
			t.Error("the key of the authority is shown")
		}
		call(t, m, engine.Write, "roles/tls", shown) // as people do who change something else
		out, lease, err := m.Lease(engine.Read, "creds/tls", none)
		if err != nil {
			t.Fatal(err)
		}
		got := out.(*conclavev1.DatabaseCredentials)
		pair, err := tls.X509KeyPair([]byte(got.ClientCertificate), []byte(got.PrivateKey))
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(ca.PEM()))
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
		if err != nil || pair.Leaf.PublicKeyAlgorithm != want || pair.Leaf.Subject.CommonName != got.Username || !pair.Leaf.NotAfter.Equal(now.Add(time.Hour)) {
			t.Errorf("%q: the certificate is for %q until %v with a key of the kind %v: %v", kind, pair.Leaf.Subject.CommonName, pair.Leaf.NotAfter, pair.Leaf.PublicKeyAlgorithm, err)
		}
		if got.Password != "" || !f.logsIn(got.Username, "") || lease.Renewable {
			t.Errorf("%q: the account has a password, or its lease can be renewed", kind)
		}
	}
}

func TestSizesOfKeys(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "database")
	for _, tt := range []struct{ kind, bits, want string }{
		{"rsa", "3072", ""}, {"", "0", ""}, {"ec", "384", ""}, {"ed25519", "2048", ""}, {"rsa", "1024", "2048 3072 4096"}, {"ec", "2048", "224 256 384 521"}, {"dsa", "", "key_type"},
	} {
		_, err := authorityOf(map[string]string{"ca_cert": ca.PEM(), "ca_private_key": ca.KeyPEM(), "key_type": tt.kind, "key_bits": tt.bits})
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s, %s: %v", tt.kind, tt.bits, err)
		}
	}
}

// Real servers let an account in by its certificate, and by no other.
func TestCertificatesLogIn(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "clients")
	t.Run("PostgreSQL", func(t *testing.T) {
		s := dbtest.PostgreSQL(t, dbtest.ClientCA(ca.PEM()))
		certificatesLogIn(t, s, ca, &conclavev1.DatabaseConfig{PluginName: "postgresql-database-plugin", ConnectionUrl: "postgresql://{{username}}:{{password}}@" + s.Address() + "/postgres"},
			func(ctx context.Context, user string, with *tls.Config) error {
				config, err := pgx.ParseConfig(s.URL(user, "", "postgres"))
				if err != nil {
					return err
				}
				config.TLSConfig, config.Fallbacks = with, nil
				c, err := pgx.ConnectConfig(ctx, config)
				if err != nil {
					return err
				}
				return c.Close(ctx)
			})
	})
	t.Run("MariaDB", func(t *testing.T) {
		s := dbtest.MariaDB(t, dbtest.ClientCA(ca.PEM()))
		certificatesLogIn(t, s, ca, &conclavev1.DatabaseConfig{PluginName: "mysql-database-plugin", ConnectionUrl: "{{username}}:{{password}}@tcp(" + s.Address() + ")/"},
			func(ctx context.Context, user string, with *tls.Config) error {
				config := mysql.NewConfig()
				config.User, config.Net, config.Addr, config.TLS, config.Logger = user, "tcp", s.Address(), with, new(mysql.NopLogger)
				connector, err := mysql.NewConnector(config)
				if err != nil {
					return err
				}
				db := sql.OpenDB(connector)
				defer func() { _ = db.Close() }()
				return db.PingContext(ctx)
			})
	})
}

func certificatesLogIn(t *testing.T, s *dbtest.Server, ca *testca.Pair, config *conclavev1.DatabaseConfig, login func(context.Context, string, *tls.Config) error) {
	m := enginetest.New(Engine())
	m.Now = time.Now
	config.Username, config.Password, config.TlsCa, config.AllowedRoles = s.User, s.Password, s.CA, []string{"*"}
	call(t, m, engine.Write, "config/db", config)
	for _, kind := range []string{"rsa", "ec", "ed25519"} {
		call(t, m, engine.Write, "roles/app", &conclavev1.DatabaseRole{
			DbName: "db", DefaultTtl: 3600, CredentialType: byCertificate,
			CredentialConfig: map[string]string{"ca_cert": ca.PEM(), "ca_private_key": ca.KeyPEM(), "key_type": kind},
		})
		var names []string
		var leases []*engine.Lease
		var pairs []*tls.Config
		for range 2 {
			out, lease, err := m.Lease(engine.Read, "creds/app", none)
			if err != nil {
				t.Fatal(fault.Detail(err))
			}
			got := out.(*conclavev1.DatabaseCredentials)
			pair, err := tls.X509KeyPair([]byte(got.ClientCertificate), []byte(got.PrivateKey))
			if err != nil {
				t.Fatal(err)
			}
			with := s.TLSConfig()
			with.Certificates = []tls.Certificate{pair}
			names, leases, pairs = append(names, got.Username), append(leases, lease), append(pairs, with)
		}
		if err := login(t.Context(), names[0], pairs[0]); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
		for what, with := range map[string]*tls.Config{"another's certificate": pairs[1], "no certificate": s.TLSConfig()} {
			if login(t.Context(), names[0], with) == nil {
				t.Errorf("%s: it logs in with %s", kind, what)
			}
		}
		if err := m.End(leases[0]); err != nil {
			t.Error(err)
		}
		if login(t.Context(), names[0], pairs[0]) == nil {
			t.Errorf("%s: it logs in after its end", kind)
		}
	}
}

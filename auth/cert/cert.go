// Package cert is the auth method for who has a client certificate of another authority than the
// cluster's, such as a SPIFFE workload (X.509 SVID).
//
// TLS has proved that the caller has the certificate's key, and nothing else. Which authority has
// issued it, whether it still stands and whom it names is judged here, by the roles: see trust.go
// for who is trusted, rules.go for names, and revocation.go and ocsp.go for what was taken back.
package cert

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

const (
	configPath = "config"
	rolePrefix = "certs/"
	crlPrefix  = "crls/"
	// editionPath changes with every role and list of revocations. Who has read it depends on all
	// of them.
	editionPath = engine.TrustEdition
)

var roles = engine.Collection[*conclavev1.CertRole]{
	Pattern: rolePrefix + "*", Kind: "role", Changed: newEdition,
	Validate: func(_ context.Context, call *engine.Call, r, _ *conclavev1.CertRole) error {
		if err := checkRole(r); err != nil {
			return err
		}
		return warnOfIssuingRoles(call, r)
	},
	Show: func(call *engine.Call, r *conclavev1.CertRole) {
		if call.VaultAPI && r.DisplayName == "" {
			r.DisplayName = auth.Display(call.Path)
		}
	},
}

// method has what a node remembers. All of it can be worked out or asked for again.
type method struct {
	mu       sync.Mutex
	editions map[string]*edition
	verdicts map[verdictKey]*verdict
}

// Engine returns the method.
func Engine() engine.Engine {
	m := new(method)
	login := engine.Handle(engine.Write, "login", "log in with the TLS client certificate", m.login).LoggingIn()
	login.Anonymous = true
	role := engine.RoutesWith[*conclavev1.CertRequest, *conclavev1.CertEmpty](&roles)
	stored := engine.RoutesWith[*conclavev1.CertRequest, *conclavev1.CertEmpty](&crls)
	crl := engine.Handle(engine.Write, "crls/*", "create or update a CRL", writeCRL).Accepts(schema.OneOf("crl", "url")).Freeing()
	crl.Exists = crls.Exists
	return engine.Engine{
		Type: "cert", Summary: "authenticates clients, such as SPIFFE workloads, with TLS certificates",
		Suggest: suggest,
		Records: engine.Declare(engine.RestoreWithCluster, configPath, rolePrefix+"*", crlPrefix+"*", outdatedPrefix+"*", editionPath),
		Reapply: reapply,
		Routes: engine.Administering(impact.Either,
			login,
			engine.Handle(engine.Read, "config", "read the configuration", readConfig),
			engine.Handle(engine.Write, "config", "update the configuration", writeConfig),
			role.List,
			role.Read.Shaped(auth.Shape),
			role.Write,
			role.Delete,
			stored.List,
			engine.Handle(engine.Read, "crls/*", "read a CRL", readCRL).Shaped(engine.Changed(serialsForm, crlSchema)),
			crl,
			stored.Delete.WithAccess(impact.Grants),
		),
		Auth: engine.Auth{
			Authenticate: func(ctx context.Context, call *engine.Call, role, proof string) (*engine.Login, error) {
				if proof != "" {
					return nil, fault.New(fault.Invalid, "this auth method accepts only the TLS client certificate; do not send a token")
				}
				return m.recognise(ctx, call, role)
			},
			TrustRules:   trustRules,
			Certificates: &engine.ClientCertificates{Revoked: m.chainRevoked, Chain: chainIn},
			Roles:        &engine.Roles{Prefix: rolePrefix, Metadata: "cert_name", Detach: auth.DetachOf(termsIn)},
			Terms:        auth.TermsOf(termsIn),
		},
	}
}

func (m *method) login(ctx context.Context, call *engine.Call, in *conclavev1.CertLoginRequest) (*conclavev1.CertEmpty, error) {
	l, err := m.recognise(ctx, call, in.Name)
	if err != nil {
		return nil, err
	}
	call.Login = l
	return new(conclavev1.CertEmpty), nil
}

func (m *method) recognise(ctx context.Context, call *engine.Call, name string) (*engine.Login, error) {
	if len(call.Certificates) == 0 {
		return nil, fault.New(fault.Unauthenticated, "the connection has no client certificate; set CONCLAVE_CLIENT_CERT and CONCLAVE_CLIENT_KEY")
	}
	if ca.Claims(call.Certificates[0]) {
		// Else one that the cluster has revoked could come back this way.
		return nil, fault.New(fault.Unauthenticated, "a certificate issued by a Conclave cluster is valid only for that cluster, where it needs no login")
	}
	config, _, err := engine.Load(call.Tx, configPath, new(conclavev1.CertConfig))
	if err != nil {
		return nil, err
	}
	e, err := m.edition(call)
	if err != nil {
		return nil, err
	}
	found, err := e.find(call.Certificates, name, call.Now)
	if err != nil {
		return nil, err
	}
	terms := outbound.Terms{Loopback: config.AllowLoopback, Signed: true}
	if err := m.checkLists(ctx, call, e, found, terms); err != nil {
		return nil, err
	}
	until := found.leaf().NotAfter
	if found.role.OcspEnabled {
		next, err := m.checkOCSP(ctx, call, found, terms)
		if err != nil {
			return nil, err
		}
		if next.Before(until) {
			until = next
		}
	}
	return found.grant(config, until)
}

func (f *match) grant(config *conclavev1.CertConfig, until time.Time) (*engine.Login, error) {
	leaf := f.leaf()
	name, err := f.oneName()
	if err != nil {
		return nil, err
	}
	l := auth.Grant(f.role)
	l.Until, l.Alias, l.FormerAlias, l.Role = until, name, formerName(leaf), rolePrefix+f.name
	l.Chain = chainOf(f.chains[0])
	l.CaseSensitive = spiffeID(leaf) != "" // X.500 compares common names without regard to case
	if l.Name = f.role.DisplayName; l.Name == "" {
		l.Name = auth.Display(l.Alias)
	}
	switch sum := sha256.Sum256(leaf.Raw); {
	case config.DisableBinding:
	case config.GetBindOnlyRenewal():
		l.RenewalCertificate = sum[:]
	default:
		l.Certificate = sum[:]
	}
	l.Metadata = map[string]string{
		"cert_name": f.name, "common_name": auth.Display(leaf.Subject.CommonName), "serial_number": leaf.SerialNumber.String(),
		"subject_key_id": hex.EncodeToString(leaf.SubjectKeyId), "authority_key_id": hex.EncodeToString(leaf.AuthorityKeyId),
	}
	if id := spiffeID(leaf); id != "" {
		l.Metadata["spiffe_id"] = id
	}
	extensionMetadata(l.Metadata, leaf, f.role.AllowedMetadataExtensions)
	return l, nil
}

func readConfig(_ context.Context, call *engine.Call, _ *conclavev1.CertRequest) (*conclavev1.CertConfig, error) {
	config, _, err := engine.Load(call.Tx, configPath, new(conclavev1.CertConfig))
	return config, err
}

func writeConfig(_ context.Context, call *engine.Call, in *conclavev1.CertConfig) (*conclavev1.CertEmpty, error) {
	if err := engine.CheckLoopback(call, in.AllowLoopback); err != nil {
		return nil, err
	}
	before, _, err := engine.Load(call.Tx, configPath, new(conclavev1.CertConfig))
	if err != nil {
		return nil, err
	}
	in = proto.CloneOf(in)
	in.BindOnlyRenewal = cmp.Or(in.BindOnlyRenewal, before.BindOnlyRenewal) // Vault's clients never send it
	return new(conclavev1.CertEmpty), engine.Store(call.Tx, configPath, in)
}

func suggest(tx engine.Tx) ([]engine.Suggestion, error) {
	c, _, err := engine.Load(tx, configPath, new(conclavev1.CertConfig))
	if err != nil || !c.GetBindOnlyRenewal() && !c.DisableBinding {
		return nil, err
	}
	fix := "bind_only_renewal=false"
	if c.AllowLoopback { // a write replaces the other settings
		fix += " allow_loopback=true"
	}
	return []engine.Suggestion{{Path: "config", Detail: "lets tokens work without their certificate", Fix: fix}}, nil
}

// newEdition marks the set of roles and lists as changed. Its mark is random, so that no other set
// has ever had it, in whatever mount.
func newEdition(ctx context.Context, call *engine.Call) error {
	mark, err := engine.Ask(ctx, call, "edition", func(context.Context) ([]byte, error) { return []byte(rand.Text()), nil })
	if err != nil {
		return err
	}
	// Two writers at once would else lose the mark of one: the record is read so that the commit
	// depends on it.
	if _, _, err := call.Tx.Get(editionPath); err != nil {
		return err
	}
	call.Tx.Put(editionPath, &engine.Record{Value: mark})
	return nil
}

func termsIn(r *conclavev1.CertRole) auth.Terms { return r }

//go:build linux

package adopt

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/advice"
)

var errNoIdentity = errors.New("this server's certificate is missing, revoked or expired")

// certificate returns an empty certificate if the server has none.
func (h *Host) certificate() *x509.Certificate {
	config, _ := client.ReadContext(h.IdentityFile())
	if chain, err := ca.ParseCertificates(config.Certificate); err == nil && len(chain) > 0 {
		return chain[0]
	}
	return new(x509.Certificate)
}

// joinedFile shows that an identity without a journal is from Join.
func (h *Host) joinedFile() string { return filepath.Dir(h.IdentityFile()) + "/joined" }

func (h *Host) hasOtherIdentity() bool {
	return h.stored == nil && exists(h.IdentityFile()) && !exists(h.joinedFile())
}

// ownClient has the server's identity.
func (h *Host) ownClient() (*client.Client, error) {
	config, err := client.ReadContext(h.IdentityFile())
	if err != nil {
		return nil, err
	}
	config.FailFast, config.Timeout, config.OnRenewal = true, h.Wait, func(time.Time, error) {}
	return client.New(config)
}

// serverID returns the serial number of the server's first certificate, or errNoIdentity.
func (h *Host) serverID(ctx context.Context) (string, error) {
	own, err := h.ownClient()
	if errors.Is(err, client.ErrNotFound) {
		return "", errNoIdentity
	} else if err != nil {
		return "", err
	}
	defer own.Close()
	text, err := own.Call(ctx, "read", "sys/enrollment/self", nil)
	if errors.Is(err, client.ErrUnauthenticated) || err != nil && time.Now().After(h.certificate().NotAfter) {
		return "", errNoIdentity
	}
	var self struct{ ID string }
	err = cmp.Or(err, json.Unmarshal(text, &self))
	return self.ID, err
}

// Join gives the server its own identity before a plan, which needs it to read the app's secrets.
// It calls token only if the server has no valid certificate.
func (h *Host) Join(ctx context.Context, token func() (string, error)) error {
	if h.hasOtherIdentity() {
		return fmt.Errorf("an agent named %s is already configured; rename it", h.instance())
	}
	_, err := h.ensureIdentity(ctx, token)
	return err
}

func (h *Host) ensureIdentity(ctx context.Context, token func() (string, error)) (id string, err error) {
	if id, err = h.serverID(ctx); !errors.Is(err, errNoIdentity) {
		return id, err
	}
	text, err := token()
	if err != nil {
		return "", fmt.Errorf("%w: %w", errNoIdentity, err)
	}
	if err := cmp.Or(makeDir(filepath.Dir(h.IdentityFile()), 0o700), h.update(h.joinedFile(), nil)); err != nil {
		return "", fmt.Errorf("%w; run the command as root", err)
	}
	_, err = client.Enroll(ctx, text, client.Config{Context: h.IdentityFile(), Addresses: h.Addresses, FailFast: true, Timeout: h.Wait})
	if err == nil { // Enroll accepts the token of the revoked certificate
		id, err = h.serverID(ctx)
	}
	if err == nil && h.AsServer {
		if err = h.checkNewIdentity(ctx); err != nil {
			err = errors.Join(err, h.revoke(ctx), os.Remove(h.IdentityFile()))
		}
	}
	if err != nil {
		return "", fmt.Errorf("cannot enroll this server: %w\nA team admin gets a new token with `%s`", err, advice.For(h.Service, h.Environment, "").Command("app credential --id adopted"))
	}
	h.changed = true
	h.Log("enrolled this server")
	return id, nil
}

// checkNewIdentity sends an empty report, because a certificate does not name its identity's ID.
func (h *Host) checkNewIdentity(ctx context.Context) error {
	own, err := h.ownClient()
	if err != nil {
		return err
	}
	defer own.Close()
	if err = own.App(h.app()).ReportServer(ctx, new(conclavev1.ReportServerRequest)); lacksPermission(err) {
		return fmt.Errorf("the token is for another app or identity (%w)", err)
	}
	return err
}

// enroll gives the server a valid certificate of the app, and names it in the journal.
func (h *Host) enroll(ctx context.Context) error {
	id, err := h.ensureIdentity(ctx, func() (string, error) { return h.newToken(ctx) })
	if j := &h.journal; err == nil && id != j.Serial {
		if j.Serial != "" {
			j.Former = append(j.Former, j.Serial)
		}
		for _, f := range j.Files { // the agent must restart
			f.Delivered = false
		}
		j.Serial = id
	}
	return err
}

func (h *Host) newToken(ctx context.Context) (string, error) {
	identity := "sys/apps/" + h.app() + "/identities/adopted"
	_, err := h.Cluster.Call(ctx, "read", identity, nil)
	if errors.Is(err, client.ErrNotFound) {
		_, err = h.Cluster.Call(ctx, "write", identity, map[string]string{"identity": "cert"})
	}
	var token struct{ Credential string }
	if err == nil {
		err = h.call(ctx, "write", identity+"/credential", &token)
	}
	return token.Credential, err
}

// dropUnusedIdentity reverses a Join after which nothing was adopted.
func (h *Host) dropUnusedIdentity(ctx context.Context) error {
	if !exists(h.joinedFile()) || exists(h.configFile()) {
		return nil
	}
	if err := h.revoke(ctx); err != nil {
		return err
	}
	return removeAll(h.IdentityFile(), h.joinedFile())
}

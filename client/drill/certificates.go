package drill

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/krl"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// certificate is the response that has issued a canary.
type certificate struct {
	step      *conclavev1.DrillSteps_Step
	TLS       string `json:"certificate"`
	IssuingCA string `json:"issuing_ca"`
	SSH       string `json:"signed_key"`
}

// issue mounts each engine that issues certificates, and obtains one that is not revoked.
func (s *scope) issue(ctx context.Context) (all []*certificate, err error) {
	public, _, _ := ed25519.GenerateKey(nil) // never fails
	key, _ := ssh.NewPublicKey(public)
	line := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
	for _, step := range s.drill.authorities {
		var response json.RawMessage
		err := s.mount(ctx, mountOf(step), step.Engine)
		for _, r := range step.Issue {
			if err == nil {
				response, err = s.operator.Call(ctx, "write", mountOf(step)+"/"+r.Path, json.RawMessage(strings.ReplaceAll(r.Body, "{{public_key}}", line)))
			}
		}
		c, listed := &certificate{step: step}, false
		if err = cmp.Or(err, json.Unmarshal(response, c)); err == nil {
			listed, err = c.isListed(ctx, s.operator, "")
		}
		if listed {
			err = errors.New("the new certificate is revoked")
		}
		if err != nil {
			return nil, fmt.Errorf("the drill step of %s: %w", step.Engine, err)
		}
		all = append(all, c)
	}
	return all, nil
}

// isListed reads the revocation list as a server would. The prefix is the path of the namespace.
func (c *certificate) isListed(ctx context.Context, from *client.Client, prefix string) (bool, error) {
	text, err := from.Call(ctx, "read", prefix+mountOf(c.step)+"/"+c.step.List, nil)
	var list struct{ Body []byte }
	if err = cmp.Or(err, json.Unmarshal(text, &list)); err != nil {
		return false, err
	}
	if c.SSH != "" {
		return inKRL(list.Body, c.SSH)
	}
	return inCRL(list.Body, c.TLS, c.IssuingCA)
}

func inKRL(data []byte, line string) (bool, error) {
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
	cert, ok := key.(*ssh.Certificate)
	if !ok {
		return false, errors.Join(errors.New("the engine returned no SSH certificate"), err)
	}
	list, err := krl.Parse(data)
	return slices.Contains(list.Serials, cert.Serial), err
}

func inCRL(der []byte, leafPEM, issuerPEM string) (bool, error) {
	leaf, badLeaf := pemtext.FirstCertificate(leafPEM)
	issuer, badIssuer := pemtext.FirstCertificate(issuerPEM)
	crl, badList := x509.ParseRevocationList(der)
	if err := cmp.Or(badLeaf, badIssuer, badList); err != nil {
		return false, err
	}
	listed := slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(leaf.SerialNumber) == 0 })
	return listed, crl.CheckSignatureFrom(issuer)
}

// checkLists follows the order, which is still in force.
func (d *drill) checkLists(ctx context.Context, nodes []*node, certificates []*certificate) {
	for _, c := range certificates {
		problems := []error{checkPresent(nodes)}
		for _, n := range nodes {
			if n.absent != nil {
				continue
			}
			listed, err := c.isListed(ctx, n.operator, d.name+"/")
			if err == nil && !listed {
				err = errors.New("the certificate is not listed")
			}
			if err != nil {
				problems = append(problems, fmt.Errorf("%s: %w", n.id, err))
			}
		}
		d.judge("Engine "+c.step.Engine, "the revocation list of every node has the certificate", errors.Join(problems...), "listed on %d of %[1]d nodes", len(nodes))
	}
}

package govern_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// modelCA is a key and a name in a mount.
type modelCA struct {
	mount, csr   string
	certificates []*modelCertificate
}

type modelCertificate struct {
	// of is nil for a leaf, which has no issuer path either.
	of, by              *modelCA
	pem, serial, issuer string
}

// chains returns all ways from a certificate to a root that use no CA twice.
func (c *modelCertificate) chains(below ...*modelCertificate) (all [][]*modelCertificate) {
	chain := append(slices.Clone(below), c)
	if c.of == c.by {
		return [][]*modelCertificate{chain}
	}
	if slices.ContainsFunc(chain, func(o *modelCertificate) bool { return o.of == c.by }) {
		return nil
	}
	for _, parent := range c.by.certificates {
		all = append(all, parent.chains(chain...)...)
	}
	return all
}

// randomHierarchy has two roots, three intermediates, and four reissued or cross-signed
// certificates, which can form cycles. Each CA has a leaf. Everything expires at a full hour.
func (c cas) randomHierarchy(r *rand.Rand) (all []*modelCA, certificates []*modelCertificate) {
	mounts := []string{"a", "b", "c"}
	c.mount(mounts...)
	sign := func(of, by *modelCA) {
		var out scenario.Output
		ttl, signed := 1+r.IntN(8), &modelCertificate{of: of, by: by}
		switch n := slices.Index(all, of); of {
		case nil:
			out = c.write(by.certificates[0].issuer+"/issue/web", `{"common_name": "leaf", "ttl": "%dh"}`, ttl+2)
		case by:
			out = c.write(of.mount+"/issuers/generate/root/existing", `{"common_name": "CA %d", "key_ref": "k%[1]d", "ttl": "%dh"}`, n, ttl)
			signed.issuer = of.mount + "/issuer/" + out.Text("issuer_id")
		default:
			out = c.write(by.certificates[0].issuer+"/sign-intermediate", `{"csr": %q, "ttl": "%dh"}`, of.csr, ttl)
			signed.issuer = c.add(of.mount, out.Text("certificate"))
		}
		signed.pem, signed.serial = out.Text("certificate")+"\n", out.Text("serial_number")
		if certificates = append(certificates, signed); of == nil {
			return
		}
		of.certificates = append(of.certificates, signed)
		c.write(signed.issuer, `{"leaf_not_after_behavior": "permit", "auto_renew": false}`)
		if other := mounts[r.IntN(len(mounts))]; other != of.mount && other != by.mount {
			c.add(other, signed.pem)
		}
	}
	for n := range 5 {
		ca := &modelCA{mount: mounts[r.IntN(len(mounts))]}
		ca.csr = c.write(ca.mount+"/intermediate/generate/internal", `{"common_name": "CA %d", "key_name": "k%[1]d", "key_type": "ec"}`, n).Text("csr")
		c.write(ca.mount+"/roles/web", `{"allow_any_name": true, "key_type": "ec"}`)
		if all = append(all, ca); n < 2 {
			sign(ca, ca)
		} else {
			sign(ca, all[r.IntN(n)])
		}
		sign(nil, ca)
	}
	for range 4 {
		sign(all[r.IntN(len(all))], all[r.IntN(len(all))])
	}
	return all, certificates
}

func opensslAccepts(t *testing.T, dir string, chain []*modelCertificate, crls string, at time.Time) bool {
	var untrusted string
	for _, c := range chain[:len(chain)-1] {
		untrusted += c.pem
	}
	for name, text := range map[string]string{"chain": untrusted, "root": chain[len(chain)-1].pem, "crls": crls} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	x := exec.Command("openssl", "verify", "-crl_check_all", "-attime", fmt.Sprint(at.Unix()), "-trusted", "root", "-CRLfile", "crls", "-untrusted", "chain", "chain")
	x.Dir = dir
	out, err := x.CombinedOutput()
	if err != nil && !strings.Contains(string(out), "certificate revoked") && !strings.Contains(string(out), "certificate has expired") {
		t.Fatalf("OpenSSL rejects a chain for another reason: %v: %s", err, out)
	}
	return err == nil
}

func TestCertificateStatusAgreesWithOpenSSL(t *testing.T) {
	t.Parallel()
	testsize.Heavy(t)
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("needs openssl")
	}
	r, dir, seen := rand.New(rand.NewPCG(testsize.Seed(t), 0)), t.TempDir(), map[string]int{}
	for round := range testsize.Rounds(20, 4) {
		c := newCAs(t)
		all, certificates := c.randomHierarchy(r)
		c.Advance(30 * time.Minute)
		for step := range 4 {
			if x := certificates[r.IntN(len(certificates))]; x.of != nil && x.of.mount == x.by.mount {
				c.write(x.issuer+"/revoke", `{}`)
				for _, cross := range x.of.certificates { // as the warnings of a root's revocation say
					if cross.by.mount != x.of.mount && c.Op(engine.Read, cross.issuer, "")["revoked"] == true {
						c.write(cross.by.mount+"/revoke", `{"serial_number": %q}`, cross.serial)
					}
				}
			} else {
				c.write(x.by.mount+"/revoke", `{"serial_number": %q}`, x.serial)
			}
			c.Advance(time.Hour)
			var crls string
			for _, ca := range all {
				crls += c.document(ca.certificates[0].issuer + "/crl/pem")
			}
			for n, leaf := range certificates {
				if leaf.of != nil {
					continue
				}
				accepted := slices.ContainsFunc(leaf.chains(), func(chain []*modelCertificate) bool { return opensslAccepts(t, dir, chain, crls, c.Node.Now()) })
				status := c.Op(engine.Read, leaf.by.mount+"/cert/"+leaf.serial, "").Text("status")
				if seen[status]++; accepted != (status == "valid") {
					t.Errorf("round %d, step %d: certificate %d is %s, and OpenSSL accepts it: %t", round, step, n, status, accepted)
				}
			}
		}
	}
	if t.Log(seen); len(seen) != 3 {
		t.Error("a status never occurred")
	}
}

package agent

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/agent/internal/render"
	"github.com/conclave-secrets/conclave/internal/pemtext"
	"github.com/conclave-secrets/conclave/internal/sshkey"
)

// issued is a certificate from the PKI or the SSH engine.
type issued struct {
	serial              string
	notBefore, notAfter time.Time
	// files are by the suffix of their names.
	files map[string]string
}

// issuance is the response of either engine.
type issuance struct {
	Serial      string   `json:"serial_number"`
	PrivateKey  string   `json:"private_key"`
	SignedKey   string   `json:"signed_key"`
	Certificate string   `json:"certificate"`
	IssuingCA   string   `json:"issuing_ca"`
	Chain       []string `json:"ca_chain"`
	Expiration  int64    `json:"expiration"`
}

var errNoCertificate = errors.New("the response has no certificate in PEM or OpenSSH format; remove the parameters format and private_key_format")

// parseIssued takes the key that the agent has generated, or nil.
func parseIssued(response []byte, key *sshkey.Key) (*issued, error) {
	var r issuance
	if json.Unmarshal(response, &r) != nil {
		return nil, errNoCertificate
	}
	if key != nil {
		r.PrivateKey = key.PEM()
	}
	if r.SignedKey != "" {
		return r.forSSH()
	}
	return r.forTLS()
}

func (r *issuance) forSSH() (*issued, error) {
	cert, err := sshkey.ParseCertificate(r.SignedKey)
	if err != nil {
		return nil, err
	}
	c := &issued{
		serial: r.Serial, notBefore: time.Unix(int64(cert.ValidAfter), 0), notAfter: time.Unix(int64(cert.ValidBefore), 0),
		files: map[string]string{"-cert.pub": string(ssh.MarshalAuthorizedKey(cert))},
	}
	if r.PrivateKey != "" {
		c.files[""] = render.WithLineEnd(r.PrivateKey)
	}
	return c, nil
}

func (r *issuance) forTLS() (*issued, error) {
	leaf, err := pemtext.FirstCertificate(r.Certificate)
	if err != nil {
		return nil, errNoCertificate
	}
	if len(r.Chain) == 0 {
		r.Chain = []string{r.IssuingCA}
	}
	chain, authorities := pemOf(leaf), ""
	for _, text := range r.Chain {
		ca, err := pemtext.FirstCertificate(text)
		if err != nil {
			return nil, errNoCertificate
		}
		if authorities += pemOf(ca); !bytes.Equal(ca.RawSubject, ca.RawIssuer) || ca.CheckSignatureFrom(ca) != nil { // peers have the root
			chain += pemOf(ca)
		}
	}
	c := &issued{serial: r.Serial, notBefore: leaf.NotBefore, notAfter: leaf.NotAfter, files: map[string]string{".crt": chain, "-ca.crt": authorities}}
	if key := render.WithLineEnd(r.PrivateKey); key != "" {
		if _, err := tls.X509KeyPair([]byte(chain), []byte(key)); err != nil {
			return nil, errors.New("the response has no private key in PEM format that matches its certificate")
		}
		c.files[".key"], c.files[".pem"] = key, key+chain
	}
	return c, nil
}

func pemOf(cert *x509.Certificate) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}))
}

// templatedValidity is for a template that has asked for a format other than PEM.
func templatedValidity(response []byte) *issued {
	var r issuance
	_ = json.Unmarshal(response, &r)
	now := time.Now()
	if r.Expiration <= now.Unix() {
		r.Expiration = now.Add(again).Unix()
	}
	return &issued{serial: r.Serial, notBefore: now.Add(-time.Minute), notAfter: time.Unix(r.Expiration, 0)}
}

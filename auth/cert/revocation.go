package cert

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// list is a list of revoked certificates (CRL). It speaks of one authority's certificates alone.
type list struct {
	*x509.RevocationList
	serials map[string]bool
	// headerOnly says that the entries were not stored, and have to be fetched.
	headerOnly bool
	version1   bool
	// url is where the authority publishes newer ones. The rest is of what this node has found
	// there, and belongs to the mutex of method.
	url            string
	newest         *list
	fetched, tried time.Time
}

const (
	// listAge is how old a fetched list may be, if it does not say that the next one is out
	// already.
	listAge   = time.Hour
	listPause = 30 * time.Second
	// maxStored leaves room in a transaction. Of a larger list at a URL, only the header is stored.
	maxStored = 5 << 19
	// maxList holds about 400,000 entries.
	maxList = 16 << 20
)

var errNoList = fault.New(fault.Invalid, "the CRL must be an X.509 CRL in PEM or DER format of at most %d MiB", maxList>>20)

func parseList(text []byte) (*list, error) {
	block, _ := pem.Decode(text)
	if block != nil {
		text = block.Bytes
	}
	if len(text) > maxList {
		return nil, errNoList
	}
	crl, version1, err := parseCRL(text)
	if err != nil {
		return nil, errNoList
	}
	l := &list{RevocationList: crl, version1: version1, headerOnly: block != nil && block.Type == headerType, serials: make(map[string]bool, len(crl.RevokedCertificateEntries))}
	for _, e := range crl.RevokedCertificateEntries {
		if e.ReasonCode != 8 { // removeFromCRL: taken back
			l.serials[string(e.SerialNumber.Bytes())] = true
		}
	}
	return l, nil
}

// revokes reports whether the list takes a certificate back. The list must be of the authority that
// has issued it: another's may have the same numbers. The issuer is nil for a certificate that is
// trusted by itself.
func (l *list) revokes(c, issuer *x509.Certificate) bool {
	if !l.serials[string(c.SerialNumber.Bytes())] || !bytes.Equal(l.RawIssuer, c.RawIssuer) {
		return false
	}
	if len(l.AuthorityKeyId) > 0 && len(c.AuthorityKeyId) > 0 && !bytes.Equal(l.AuthorityKeyId, c.AuthorityKeyId) {
		return false
	}
	return issuer == nil || l.CheckSignatureFrom(issuer) == nil
}

var errRevoked = fault.New(fault.Unauthenticated, "the certificate or its CA certificate is revoked")

// checkLists keeps the chains in which nothing is revoked.
func (m *method) checkLists(ctx context.Context, call *engine.Call, e *edition, f *match, terms outbound.Terms) error {
	var good [][]*x509.Certificate
	for _, chain := range f.chains {
		gone, err := revokedHere(call, chain)
		if err == nil && !gone {
			gone, err = m.revoked(ctx, call, e.lists, chain, terms)
		}
		if err != nil {
			return err
		}
		if !gone {
			good = append(good, chain)
		}
	}
	if len(good) == 0 {
		return errRevoked
	}
	f.chains = good
	return nil
}

func (m *method) revoked(ctx context.Context, call *engine.Call, lists []*list, chain []*x509.Certificate, terms outbound.Terms) (bool, error) {
	for i, c := range chain {
		var issuer *x509.Certificate
		if i+1 < len(chain) {
			issuer = chain[i+1]
		} else if i > 0 {
			break // the authority itself is trusted by the role
		}
		if err := checkCurrent(call.Tx, c); err != nil {
			return true, err
		}
		for _, l := range lists {
			if !bytes.Equal(l.RawIssuer, c.RawIssuer) {
				continue
			}
			l, err := m.latest(ctx, call, l, issuer, terms)
			if err == nil && l.headerOnly {
				err = errNotFetched
			}
			if err != nil || l.revokes(c, issuer) {
				return true, err
			}
		}
	}
	return false, nil
}

// latest returns the list as its server has it now, or as it was last seen: what was revoked stays
// so while the server is down.
func (m *method) latest(ctx context.Context, call *engine.Call, stored *list, issuer *x509.Certificate, terms outbound.Terms) (*list, error) {
	known, due := m.seen(stored, time.Now())
	if !due {
		return known, nil
	}
	return engine.Ask(ctx, call, "list "+stored.url, func(ctx context.Context) (*list, error) {
		fresh, err := fetchList(context.WithoutCancel(ctx), stored.url, terms)
		m.mu.Lock()
		defer m.mu.Unlock()
		stored.tried = time.Now()
		if err == nil && fresh.follows(known, issuer) {
			stored.newest, stored.fetched = fresh, stored.tried
		}
		return cmp.Or(stored.newest, stored), nil
	})
}

// seen returns the newest that this node knows of a list, and whether it should look for a newer
// one.
func (m *method) seen(stored *list, now time.Time) (known *list, due bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	known = cmp.Or(stored.newest, stored)
	old := now.Sub(stored.fetched) >= listAge || !known.NextUpdate.IsZero() && !now.Before(known.NextUpdate)
	return known, stored.url != "" && old && now.Sub(stored.tried) >= listPause
}

// follows reports whether a fetched list counts in the place of the one before. Anybody could have
// sent it, so the authority must have signed it; for a certificate that is trusted by itself there
// is none, and TLS must have proved the server.
func (l *list) follows(before *list, issuer *x509.Certificate) bool {
	if !bytes.Equal(l.scope(), before.scope()) {
		return false
	}
	if issuer == nil {
		return strings.HasPrefix(l.url, "https:")
	}
	if l.CheckSignatureFrom(issuer) != nil {
		return false
	}
	if l.version1 && l.ThisUpdate.Before(before.ThisUpdate) { // it has no number
		return false
	}
	return l.Number == nil || before.Number == nil || l.Number.Cmp(before.Number) >= 0 || !before.headerOnly && before.CheckSignatureFrom(issuer) != nil
}

func fetchList(ctx context.Context, url string, terms outbound.Terms) (*list, error) {
	text, err := terms.GetLarge(ctx, url, maxList*3/2) // in PEM
	if err != nil {
		return nil, err
	}
	l, err := parseList(text)
	if err == nil {
		err = l.checkComplete()
	}
	if err != nil {
		return nil, err
	}
	l.url = url
	return l, nil
}

func storedLists(tx engine.Tx) (lists []*list, err error) {
	for _, name := range crls.Names(tx) {
		record, _, err := engine.Load(tx, crlPrefix+name, new(conclavev1.CertCRL))
		if err != nil {
			return nil, err
		}
		l, err := parseList([]byte(record.Crl))
		if err != nil {
			return nil, err
		}
		l.url = record.Url
		lists = append(lists, l)
	}
	return lists, nil
}

var crls = engine.Collection[*conclavev1.CertCRL]{Pattern: crlPrefix + "*", Kind: "CRL", Changed: changedCRL}

func readCRL(_ context.Context, call *engine.Call, _ *conclavev1.CertRequest) (*conclavev1.CertCRLResponse, error) {
	record, err := crls.Get(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	l, err := parseList([]byte(record.Crl))
	if err != nil {
		return nil, err
	}
	out := &conclavev1.CertCRLResponse{
		Issuer: l.Issuer.String(), ThisUpdate: timestamppb.New(l.ThisUpdate), Count: uint64(len(l.serials)), Url: record.Url,
	}
	if !l.NextUpdate.IsZero() {
		out.NextUpdate = timestamppb.New(l.NextUpdate)
	}
	for _, e := range l.RevokedCertificateEntries[:min(1000, len(l.RevokedCertificateEntries))] {
		out.Serials = append(out.Serials, hexadecimal(e.SerialNumber))
	}
	return out, nil
}

func hexadecimal(n *big.Int) string { return n.Text(16) }

func writeCRL(ctx context.Context, call *engine.Call, in *conclavev1.CertCRL) (*conclavev1.CertEmpty, error) {
	if err := engine.CheckItemName(call.Path); err != nil {
		return nil, err
	}
	if (in.Crl == "") == (in.Url == "") {
		return nil, fault.New(fault.Invalid, "specify either crl or url")
	}
	if strings.Contains(in.Crl, headerType) {
		return nil, errNoList
	}
	record := &conclavev1.CertCRL{Crl: in.Crl, Url: in.Url}
	if in.Url != "" {
		config, _, err := engine.Load(call.Tx, configPath, new(conclavev1.CertConfig))
		if err != nil {
			return nil, err
		}
		terms := outbound.Terms{Loopback: config.AllowLoopback, Signed: true}
		if err := terms.Check(in.Url); err != nil {
			return nil, err
		}
		// It is kept for nodes that start while its server is down.
		record.Crl, err = engine.Ask(ctx, call, "list", func(ctx context.Context) (string, error) {
			l, err := fetchList(ctx, in.Url, terms)
			if err != nil {
				return "", fault.Wrap(err, fault.Precondition, "cannot fetch a CRL from the url: %s", err)
			}
			return l.storedForm()
		})
		if err != nil {
			return nil, err
		}
	}
	if err := checkList(call, []byte(record.Crl)); err != nil {
		return nil, err
	}
	if err := changedCRL(ctx, call); err != nil {
		return nil, err
	}
	return new(conclavev1.CertEmpty), engine.Store(call.Tx, crlPrefix+call.Path, record)
}

// checkList checks a list that is to be stored in the place of what is there.
func checkList(call *engine.Call, text []byte) error {
	l, err := parseList(text)
	if err == nil {
		err = l.checkComplete()
	}
	if err != nil {
		return err
	}
	switch {
	case len(l.Raw) > maxStored:
		return fault.New(fault.Invalid, "a CRL of more than %d KiB cannot be stored; publish it, and specify its url", maxStored>>10)
	case l.headerOnly:
		call.Warn("The CRL is too large to store. After a node starts, it rejects this CA's certificates until it has fetched the CRL")
	}
	call.Restrict(crlPrefix + call.Path + " " + issuerDigest(l.RawIssuer))
	if covered := l.coverage(); covered != "" {
		call.Warn("This CRL covers only %s (issuing distribution point). Add the CA's other CRLs, or their revocations do not apply", covered)
	}
	record, ok, err := engine.Load(call.Tx, crlPrefix+call.Path, new(conclavev1.CertCRL))
	if err != nil || !ok {
		return err
	}
	before, err := parseList([]byte(record.Crl))
	if err != nil {
		return nil // it is of no use
	}
	if bytes.Equal(before.RawIssuer, l.RawIssuer) && !bytes.Equal(before.scope(), l.scope()) {
		return fault.New(fault.Precondition, "the stored CRL has a different scope than the new one; store the new CRL under another name, or delete the stored one first")
	}
	return nil
}

// serialsForm writes serial numbers as Vault does: as names, in decimal.
func serialsForm(fields map[string]any) {
	serials := map[string]struct{}{}
	list, _ := fields["serials"].([]any)
	for _, text := range list {
		text, _ := text.(string)
		if n, ok := new(big.Int).SetString(text, 16); ok {
			serials[n.String()] = struct{}{}
		}
	}
	fields["serials"] = serials
}

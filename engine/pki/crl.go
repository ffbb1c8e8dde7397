package pki

import (
	"context"
	"encoding/asn1"
	"encoding/pem"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/cryptobyte"
	der "golang.org/x/crypto/cryptobyte/asn1"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The number of a CRL is its period, followed by countBits with the number of its entries. Within a
// period, entries are only added, so the number grows without a counter that revocations would
// contend for.
//
// A period lasts at most maxPeriod. It lists the certificates that had not expired maxPeriod before
// its start, so each is listed once more after it expires (RFC 5280, section 3.3). Their records
// must outlast that period, which keepRevocations ensures with a day to spare.
const (
	countBits       = 28
	maxPeriod       = day
	keepRevocations = 3 * maxPeriod
)

// touchHead invalidates the CRL of a CA on all nodes. Writers never read the head, so they do not
// conflict.
func touchHead(tx engine.Tx, ca string) { tx.Put(headPrefix+ca, new(engine.Record)) }

func loadPeriod(tx engine.Tx) (*conclavev1.PKICRLPeriod, error) {
	p, _, err := engine.Load(tx, periodPath, new(conclavev1.PKICRLPeriod))
	return p, err
}

// RenewCRLs starts a new period. Its number follows the clock, so it also exceeds those of a
// history that a restore has lost.
func RenewCRLs(call *engine.Call) error {
	err := startPeriod(call)
	if err == nil {
		planMaintenance(call)
	}
	return err
}

func startPeriod(call *engine.Call) error {
	p, err := loadPeriod(call.Tx)
	if err != nil {
		return err
	}
	c, err := readCatalog(call)
	if err != nil {
		return err
	}
	for _, e := range c.Issuers {
		touchHead(call.Tx, e.CaId)
	}
	return engine.Store(call.Tx, periodPath, &conclavev1.PKICRLPeriod{Number: max(p.Number+1, call.Now.Unix()), Started: call.Now.Unix()})
}

// signerFor returns the first issuer of a CA that has a usage, or nil.
func signerFor(call *engine.Call, caID, usage string) (*Issuer, error) {
	h, err := loadHierarchy(call)
	if err != nil {
		return nil, err
	}
	for _, n := range h.byCA[h.self.identities[caID]] {
		if n.in == h.self {
			if i, err := loadIssuer(call, n.Id); err != nil || i.can(usage) {
				return i, err
			}
		}
	}
	return nil, nil
}

// crl is a signed list, which requests share.
type crl struct {
	der, pem []byte
	etag     string
}

func newCRL(der []byte) *crl {
	return &crl{der: der, pem: pem.EncodeToMemory(&pem.Block{Type: crlBlock, Bytes: der}), etag: etagOf(der)}
}

// crlCache has the CRLs of a CA for one revision of the signer's head.
type crlCache struct {
	sync.Mutex
	// sources identify the revisions of the CA's other revocations.
	sources []any
	lists   map[crlKind]*crl
}

type crlKind struct {
	form  string
	delta bool
}

// headRevision is allocated once for each revision of a head, so its address identifies that.
type headRevision byte

func currentCRL(call *engine.Call, ref string, delta bool) (*crl, error) {
	h, n, err := loadNode(call, ref)
	if err != nil {
		return nil, err
	}
	signer := h.crlSigner(n)
	if signer == nil || signer.in != h.self {
		return nil, fault.New(fault.NotFound, "the issuer %s has no CRL in this mount: it lacks its key or the usage %s", n.label(), usageCRL)
	}
	return h.signedCRL(signer, n, delta)
}

// signedCRL returns the CRL of a CA with the name and key identifier of one of its certificates.
func (h hierarchy) signedCRL(signer, of *node, delta bool) (*crl, error) {
	call := h.callTo(signer.in)
	if err := call.RevocationHold(); err != nil {
		return nil, err
	}
	sources := []any{h.importedCRL(of.identity)}
	for _, m := range h.holders(signer.in, of.identity) {
		for _, id := range m.caIDs[of.identity] {
			head, _, err := engine.Parsed(h.callTo(m), headPrefix+id, func(*engine.Record) (*headRevision, error) { return new(headRevision), nil })
			if err != nil {
				return nil, err
			}
			if m != signer.in || id != signer.CA {
				sources = append(sources, head)
			}
		}
	}
	cache, err := engine.Derived(call, headPrefix+signer.CA, func() (*crlCache, error) { return new(crlCache), nil })
	if err != nil {
		return nil, err
	}
	cache.Lock()
	defer cache.Unlock()
	if !slices.Equal(cache.sources, sources) {
		cache.sources, cache.lists = sources, map[crlKind]*crl{}
	}
	kind := crlKind{of.form(), delta}
	if cache.lists[kind] == nil {
		cache.lists[kind], err = h.buildCRL(signer, of, delta)
	}
	return cache.lists[kind], err
}

// entries returns what hierarchy.revocation finds for a CA, in the order of the serial numbers.
func (h hierarchy) entries(signer *node, p *conclavev1.PKICRLPeriod) (all []Revocation) {
	for _, m := range h.holders(signer.in, signer.identity) {
		for _, id := range m.caIDs[signer.identity] {
			all = slices.AppendSeq(all, listed(h.callTo(m).Tx, id, p))
		}
	}
	if list := h.importedCRL(signer.identity); list != nil {
		all = slices.AppendSeq(all, maps.Values(list.entries))
	}
	slices.SortStableFunc(all, func(a, b Revocation) int { return strings.Compare(a.Serial, b.Serial) })
	return slices.CompactFunc(all, func(a, b Revocation) bool { return a.Serial == b.Serial })
}

// listed yields the entries of a CA's CRL in a period, or those of all CAs for "".
func listed(tx engine.Tx, ca string, p *conclavev1.PKICRLPeriod) iter.Seq[Revocation] {
	since := time.Unix(p.Started, 0).Add(-maxPeriod).Unix()
	return func(yield func(Revocation) bool) {
		for path, x := range tx.Scan(revokedPrefix, "") {
			serial, of, _ := strings.Cut(path[len(revokedPrefix):], "/")
			if (of == ca || ca == "") && (x.Expires == 0 || x.Expires > since) && !yield(revocationOf(of, serial, x)) {
				return
			}
		}
	}
}

// buildCRL depends on the state alone, not on the time or the node. A delta CRL repeats all
// entries, so it is valid for every complete CRL of the period.
func (h hierarchy) buildCRL(issuer, of *node, delta bool) (*crl, error) {
	call := h.callTo(issuer.in)
	key, err := issuer.signer(call, usageCRL)
	if err != nil {
		return nil, err
	}
	config, err := crlConfig.get(call)
	if err != nil {
		return nil, err
	}
	p, err := loadPeriod(call.Tx)
	if err != nil {
		return nil, err
	}
	var entries cryptobyte.Builder
	base, started := p.Number<<countBits, time.Unix(p.Started, 0)
	number, updated := base, started
	for _, r := range h.entries(issuer, p) {
		if config.Disable {
			break
		}
		if number++; r.At.After(updated) {
			updated = r.At
		}
		addEntry(&entries, r)
	}
	encoded, err := entries.Bytes()
	if err != nil {
		return nil, corrupt(err)
	}
	life, a := duration(config.Expiry), issuer.revocationAlgorithm()
	var tbs cryptobyte.Builder
	tbs.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1Int64(1) // version 2
		a.marshal(b)
		b.AddBytes(of.Cert.RawSubject)
		addTime(b, updated.Add(-backdate))
		addTime(b, later(started.Add(life), updated.Add(life/2)))
		if len(encoded) > 0 {
			b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) { b.AddBytes(encoded) })
		}
		b.AddASN1(explicit(0), func(b *cryptobyte.Builder) {
			b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
				if id := of.Cert.SubjectKeyId; len(id) > 0 {
					addExtension(b, oidAuthorityKeyID, false, func(b *cryptobyte.Builder) {
						b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) { addString(b, der.Tag(0).ContextSpecific(), string(id)) })
					})
				}
				addExtension(b, oidCRLNumber, false, func(b *cryptobyte.Builder) { b.AddASN1Int64(number) })
				if delta {
					addExtension(b, oidDeltaCRL, true, func(b *cryptobyte.Builder) { b.AddASN1Int64(base) })
				}
			})
		})
	})
	signed, err := a.sign(key, &tbs)
	if err != nil {
		return nil, err
	}
	return newCRL(signed), nil
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// addEntry backdates like thisUpdate, which no entry may follow.
func addEntry(b *cryptobyte.Builder, r Revocation) {
	serial, err := serialNumber(r.Serial)
	if err != nil {
		b.SetError(err)
		return
	}
	b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1BigInt(serial)
		if addTime(b, r.At.Add(-backdate)); r.Reason != 0 {
			b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
				addExtension(b, oidReasonCode, false, func(b *cryptobyte.Builder) { b.AddASN1Enum(int64(r.Reason)) })
			})
		}
	})
}

// addTime follows RFC 5280, section 5.1.2.4.
func addTime(b *cryptobyte.Builder, t time.Time) {
	if t = t.UTC(); t.Year() < 2050 {
		b.AddASN1UTCTime(t)
	} else {
		b.AddASN1GeneralizedTime(t)
	}
}

func addExtension(b *cryptobyte.Builder, id asn1.ObjectIdentifier, critical bool, value cryptobyte.BuilderContinuation) {
	b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
		if b.AddASN1ObjectIdentifier(id); critical {
			b.AddASN1Boolean(true)
		}
		b.AddASN1(der.OCTET_STRING, value)
	})
}

func crlRoutes() (routes []engine.Route) {
	for _, kind := range []struct{ path, what, rotate string }{{"crl", "CRL", "crl/rotate"}, {"crl/delta", "delta CRL", "crl/rotate-delta"}} {
		delta, ofIssuer := kind.path != "crl", issuerPattern+"/"+kind.path
		routes = append(routes,
			downloadCRL(kind.path, "download the default issuer's "+kind.what+" in DER", delta, false),
			downloadCRL(kind.path+"/pem", "download the default issuer's "+kind.what+" in PEM", delta, true),
			downloadCRL(ofIssuer+"/der", "download an issuer's "+kind.what+" in DER", delta, false),
			downloadCRL(ofIssuer+"/pem", "download an issuer's "+kind.what+" in PEM", delta, true),
			anonymous(engine.Handle(engine.Read, ofIssuer, "read an issuer's "+kind.what,
				func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKICRL, error) {
					list, err := currentCRL(call, call.Path, delta)
					if err != nil {
						return nil, err
					}
					return &conclavev1.PKICRL{Crl: string(list.pem)}, nil
				})),
			engine.Handle(engine.Write, kind.rotate, "renew all CRLs now",
				func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKICRLRotation, error) {
					return &conclavev1.PKICRLRotation{Success: true}, RenewCRLs(call)
				}).InVault(engine.Vault{Also: []engine.Spelling{{Verb: engine.Read, Pattern: kind.rotate}}}),
		)
	}
	return routes
}

func downloadCRL(pattern, summary string, delta, asPEM bool) engine.Route {
	return engine.HandleRaw(engine.Read, pattern, summary, withETag, func(_ context.Context, call *engine.Call, in *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
		list, err := currentCRL(call, call.Path, delta)
		if err != nil {
			return nil, err
		}
		if pattern == vaultDocuments[crlsDocument] {
			noteReader(call, crlsDocument, defaultOnly)
		}
		if asPEM {
			return conditional(in, list.etag, typePEM, func() []byte { return list.pem }), nil
		}
		return conditional(in, list.etag, "application/pkix-crl", func() []byte { return list.der }), nil
	}).AsPublic()
}

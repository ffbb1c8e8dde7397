package pki

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The documents that verifiers need.
const (
	rootsDocument = "trust/roots"
	crlsDocument  = "trust/crls"
)

const typePEM = "application/x-pem-file"

var withETag = engine.Raw{RequestHeaders: []string{"If-None-Match"}, ResponseHeaders: []string{"Etag"}}

func documentRoutes() []engine.Route {
	return []engine.Route{
		engine.HandleRaw(engine.Read, "chain", "download the intermediates to serve with a certificate of the default issuer", engine.Raw{}, downloadChain).AsPublic(),
		engine.HandleRaw(engine.Read, issuerPattern+"/chain", "download the intermediates to serve with a certificate of an issuer", engine.Raw{}, downloadChain).AsPublic(),
		engine.HandleRaw(engine.Read, rootsDocument, "download the valid roots of all issuers in PEM", engine.Raw{}, downloadRoots).AsPublic(),
		engine.HandleRaw(engine.Read, crlsDocument, "download the CRLs of all issuers and of the CAs above them in PEM", withETag, downloadCRLs).AsPublic(),
	}
}

// conditional omits the body if the client has it.
func conditional(in *conclavev1.RawRequest, etag, contentType string, body func() []byte) *conclavev1.RawResponse {
	headers := []*conclavev1.RawHeader{{Name: "Etag", Value: etag}}
	if slices.ContainsFunc(in.Headers, func(h *conclavev1.RawHeader) bool { return strings.Contains(h.Value, etag) }) {
		return &conclavev1.RawResponse{Status: 304, Headers: headers}
	}
	return &conclavev1.RawResponse{ContentType: contentType, Body: body(), Headers: headers}
}

func etagOf(b []byte) string {
	sum := sha256.Sum256(b)
	return `"` + hex.EncodeToString(sum[:16]) + `"`
}

// validLineage returns the issuers on the valid chains of some, except retired ones.
func (h hierarchy) validLineage(start []*node) (all []*node, err error) {
	all = lineage(start, func(n *node) bool {
		s, failed := h.issuerStatus(n)
		err = cmp.Or(err, failed)
		return s.State == StateValid && !h.isRetired(n)
	})
	return all, err
}

// distinct keeps the longest-lasting of the certificates with one key, at the place of the first.
func distinct(all []*node, key func(*node) string) (out []*node) {
	places := map[string]int{}
	for _, n := range all {
		if at, seen := places[key(n)]; !seen {
			places[key(n)], out = len(out), append(out, n)
		} else if n.Cert.NotAfter.After(out[at].Cert.NotAfter) {
			out[at] = n
		}
	}
	return out
}

// form is how certificates and CRLs refer to the issuer: by its encoded name and key identifier.
func (n *node) form() string { return n.CA + string(n.Cert.SubjectKeyId) }

func joinCertificates(all []*node) (text []byte) {
	for _, n := range all {
		text = append(append(text, n.PEM...), '\n')
	}
	return text
}

// ServedChain returns what a server sends after a certificate of an issuer, in PEM. It has no root:
// OpenSSL stops at one that it does not trust, even if a cross-signed certificate follows.
func ServedChain(call *engine.Call, ref string) ([]byte, error) {
	h, n, err := loadNode(call, ref)
	if err != nil {
		return nil, err
	}
	if _, err := h.checkChain(n); err != nil {
		return nil, err
	}
	var all []*node
	switch {
	case len(n.Settings.GetManualChain()) > 0 || n.Retired:
		for _, cert := range n.chain {
			if at := slices.IndexFunc(h.self.nodes, func(o *node) bool { return o.Cert.Equal(cert) }); at >= 0 {
				all = append(all, h.self.nodes[at])
			}
		}
	default:
		all, err = h.validLineage(append([]*node{n}, h.equivalents(n)...))
	}
	all = distinct(slices.DeleteFunc(all, (*node).isRoot), func(n *node) string {
		return n.form() + string(n.Cert.RawIssuer) + string(n.Cert.AuthorityKeyId)
	})
	return joinCertificates(all[:min(len(all), maxChain)]), err
}

func downloadChain(_ context.Context, call *engine.Call, _ *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
	chain, err := ServedChain(call, call.Path)
	if err != nil {
		return nil, err
	}
	return &conclavev1.RawResponse{ContentType: typeChain, Body: chain}, nil
}

// published returns the issuers at which the trust documents start: the mount's own CAs, and the
// successors of the CAs above them, which verifiers must know before they sign anything.
func (h hierarchy) published() (start []*node) {
	for _, n := range h.self.signers() {
		if start = append(start, n); !n.Retired {
			start = append(start, h.equivalents(n)...)
		}
	}
	for _, n := range lineage(start, anyNode) {
		if next := n.successor(); next != nil {
			start = append(start, next)
		}
	}
	return start
}

func (h hierarchy) roots() ([]*node, error) {
	all, err := h.validLineage(h.published())
	return distinct(slices.DeleteFunc(all, func(n *node) bool { return !n.isRoot() }), (*node).form), err
}

func downloadRoots(_ context.Context, call *engine.Call, _ *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
	h, err := loadHierarchy(call)
	if err != nil {
		return nil, err
	}
	roots, err := h.roots()
	if err != nil {
		return nil, err
	}
	if len(roots) == 0 {
		return nil, fault.New(fault.Precondition, "no issuer of this mount has a valid chain to a known root; import the root at issuers/import/cert, or create a new CA")
	}
	noteReader(call, rootsDocument, versionOf(roots))
	return &conclavev1.RawResponse{ContentType: typeChain, Body: joinCertificates(roots)}, nil
}

// crlSigner returns an issuer that can sign the CRL of a CA, in any mount, or nil.
func (h hierarchy) crlSigner(of *node) *node {
	for _, n := range h.self.visible(h.byCA[of.identity]) {
		if n.can(usageCRL) {
			return n
		}
	}
	return nil
}

func (h hierarchy) hasCRL(n *node) bool {
	return h.crlSigner(n) != nil || h.importedCRL(n.identity) != nil
}

// listing returns the issuers whose CRLs are published. Revoked and retired ones stay until they
// expire, because some verifiers accept a certificate whose CRL is missing.
func (h hierarchy) listing() []*node {
	return distinct(slices.DeleteFunc(lineage(h.published(), anyNode), func(n *node) bool {
		return !n.Cert.NotAfter.After(h.call.Now) || !h.hasCRL(n)
	}), (*node).form)
}

func downloadCRLs(_ context.Context, call *engine.Call, in *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
	h, err := loadHierarchy(call)
	if err = cmp.Or(err, call.RevocationHold()); err != nil {
		return nil, err
	}
	var lists []*crl
	var tags []byte
	issuers := h.listing()
	for _, n := range issuers {
		var list *crl
		if signer := h.crlSigner(n); signer == nil {
			list = h.importedCRL(n.identity).crl
		} else if list, err = h.signedCRL(signer, n, false); err != nil {
			return nil, err
		}
		if !slices.Contains(lists, list) {
			lists, tags = append(lists, list), append(tags, list.etag...)
		}
	}
	if len(lists) == 0 {
		return nil, fault.New(fault.Precondition, "this mount has no unexpired issuer with a CRL; generate or import one")
	}
	noteReader(call, crlsDocument, versionOf(issuers))
	return conditional(in, etagOf(tags), typePEM, func() (text []byte) {
		for _, list := range lists {
			text = append(text, list.pem...)
		}
		return text
	}), nil
}

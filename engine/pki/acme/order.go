package acme

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
)

const (
	// orderTTL is how long an order can be finalized. Its record stays for as long again, so that
	// a client can still fetch the certificate or the reason of a failure.
	orderTTL       = 24 * time.Hour
	maxIdentifiers = 100
	maxOpenOrders  = 1000
	ordersPerPage  = 100
	maxCommonName  = 64
)

// order has its own authorizations. They are never reused, so every certificate needs a new proof.
type order struct {
	id string
	*conclavev1.ACMEOrderRecord
}

func (o *order) identifiers() (set []identifier) {
	for _, a := range o.Authorizations {
		set = append(set, identifier{a.Type, a.Value})
	}
	return set
}

func (o *order) status(now time.Time) string {
	if o.Chain != "" {
		return statusValid
	}
	status := statusReady
	for _, a := range o.Authorizations {
		switch o.statusOf(a, now) {
		case statusValid:
		case statusPending:
			status = statusPending
		default:
			return statusInvalid
		}
	}
	return status
}

func (o *order) statusOf(a *conclavev1.ACMEAuthorizationRecord, now time.Time) string {
	if now.Unix() >= o.Expires && (a.Status == statusPending || a.Status == statusValid) {
		return statusExpired
	}
	return a.Status
}

func (x *exchange) ordersPath() string { return ordersPrefix + x.account.Id + "/" }

// loadOrder finds only the orders of the request's account.
func (x *exchange) loadOrder(id string) (*order, error) {
	record, found, err := engine.Load(x.call.Tx, x.ordersPath()+id, new(conclavev1.ACMEOrderRecord))
	if err == nil && !found {
		err = errNoResource
	}
	return &order{id, record}, err
}

// storeOrder marks a finished order as gone in the index, where newOrder counts the open ones.
func (x *exchange) storeOrder(o *order) error {
	status := o.status(x.call.Now)
	index := engine.Index{Expires: o.Expires, Gone: status == statusValid || status == statusInvalid}
	return engine.StoreIndexed(x.call.Tx, x.ordersPath()+o.id, o.ACMEOrderRecord, index.DeletedAt(time.Unix(o.Expires, 0).Add(orderTTL)))
}

func (x *exchange) orderResponse(status int, o *order) *response {
	url := x.url("order/" + o.id)
	out := map[string]any{"status": o.status(x.call.Now), "expires": timestamp(o.Expires), "identifiers": o.identifiers(), "finalize": url + "/finalize"}
	var authorizations []string
	for i, a := range o.Authorizations {
		authorizations = append(authorizations, x.url(fmt.Sprintf("authorization/%s-%d", o.id, i)))
		if a.ErrorType != "" {
			out["error"] = failureOf(a)
		}
	}
	out["authorizations"] = authorizations
	if o.Chain != "" {
		out["certificate"] = url + "/cert"
	}
	if o.Replaces != "" {
		out["replaces"] = o.Replaces
	}
	return addHeader(jsonResponse(status, out), "Location", url)
}

func (x *exchange) newOrder() (*response, error) {
	var in struct {
		Identifiers                   []identifier
		NotBefore, NotAfter, Replaces string
	}
	if err := decode(x.payload, &in); err != nil {
		return nil, err
	}
	switch {
	case in.NotBefore != "" || in.NotAfter != "":
		return nil, malformed("notBefore and notAfter are not supported: the role sets the validity")
	case len(in.Identifiers) == 0 || len(in.Identifiers) > maxIdentifiers:
		return nil, malformed("an order must have 1 to %d identifiers", maxIdentifiers)
	case in.Replaces != "":
		if _, _, err := parseCertificateID(in.Replaces); err != nil {
			return nil, err
		}
	}
	set, err := canonicalSet(in.Identifiers)
	if err != nil {
		return nil, err
	}
	o := &order{newID(x.call), &conclavev1.ACMEOrderRecord{Expires: x.call.Now.Add(orderTTL).Unix(), Replaces: in.Replaces}}
	var values []string
	for _, id := range set {
		token := b64.EncodeToString(x.call.RandomBytes(24))
		o.Authorizations = append(o.Authorizations, &conclavev1.ACMEAuthorizationRecord{Type: id.Type, Value: id.Value, Status: statusPending, Token: token})
		values = append(values, id.Value)
	}
	x.call.Audit("identifiers", strings.Join(values, ","))
	if err := x.role.CheckNames(x.call, namesOf(set)); err != nil {
		return nil, asProblem(err, http.StatusBadRequest, "rejectedIdentifier")
	}
	if x.openOrders() >= maxOpenOrders {
		return nil, rateLimited("3600", "the account has %d unfinished orders; finish them, or wait until they expire", maxOpenOrders)
	}
	return x.orderResponse(http.StatusCreated, o), x.storeOrder(o)
}

func (x *exchange) openOrders() (n int) {
	for _, index := range x.call.Tx.Scan(x.ordersPath(), "") {
		if !index.Gone && index.Expires > x.call.Now.Unix() {
			n++
		}
	}
	return n
}

// listOrders returns a page of the unfinished orders.
func (x *exchange) listOrders(after string) (*response, error) {
	urls, next := []string{}, ""
	for id, index := range idsBelow(x.call.Tx, x.ordersPath(), after) {
		if index.Gone || index.Expires <= x.call.Now.Unix() {
			continue
		}
		if len(urls) == ordersPerPage {
			next = x.url("orders/" + after)
			break
		}
		urls, after = append(urls, x.url("order/"+id)), id
	}
	out := jsonResponse(http.StatusOK, map[string]any{"orders": urls})
	if next != "" {
		addHeader(out, "Link", "<"+next+`>;rel="next"`)
	}
	return out, nil
}

func (x *exchange) serveOrder(path string) (*response, error) {
	id, part, _ := strings.Cut(path, "/")
	o, err := x.loadOrder(id)
	switch {
	case err != nil:
		return nil, err
	case part == "":
		return x.orderResponse(http.StatusOK, o), nil
	case part == "finalize":
		return x.finalize(o)
	case part == "cert" && o.Chain != "":
		return &response{ContentType: "application/pem-certificate-chain", Body: []byte(o.Chain)}, nil
	}
	return nil, errNoResource
}

func badCSR(format string, args ...any) *problem {
	return reject(http.StatusBadRequest, "badCSR", format, args...)
}

// finalize takes only the public key and the choice of the common name from the CSR. The names are
// those of the authorizations, and the role checks them again.
func (x *exchange) finalize(o *order) (*response, error) {
	if status := o.status(x.call.Now); status != statusReady {
		return nil, reject(http.StatusForbidden, "orderNotReady", "the order is %s", status)
	}
	var in struct{ CSR string }
	if err := decode(x.payload, &in); err != nil {
		return nil, err
	}
	der, err := b64.DecodeString(in.CSR)
	if err != nil {
		return nil, badCSR("csr must be DER in base64url without padding")
	}
	csr, err := pki.ParseCSR(der)
	if err != nil {
		return nil, asProblem(err, http.StatusBadRequest, "badCSR")
	}
	ordered := o.identifiers()
	requested, err := identifiersIn(&x509.Certificate{Subject: csr.Subject, DNSNames: csr.DNSNames, IPAddresses: csr.IPAddresses})
	switch {
	case err != nil || len(requested) != len(ordered) || !containsAll(ordered, requested) || len(csr.EmailAddresses)+len(csr.URIs) > 0:
		return nil, badCSR("the CSR must have exactly the identifiers of the order")
	case x.key.equal(csr.PublicKey):
		return nil, badCSR("the certificate must not have the key of the account")
	}
	names := namesOf(ordered)
	if csr.Subject.CommonName != "" || x.role.GetRequireCn() {
		if i := slices.IndexFunc(requested, func(id identifier) bool { return id.Type == typeDNS && len(id.Value) <= maxCommonName }); i >= 0 {
			names.CommonName = requested[i].Value
		}
	}
	x.call.Identity = x.sponsored()
	issued, err := pki.Issue(x.call, x.signingRole(), pki.Request{
		Issuer: x.issuer.Id, PublicKey: csr.PublicKey, Names: names, MaxTTL: time.Duration(x.config.MaxTtl) * time.Second,
		Truncate: true, Store: true,
	})
	if err != nil {
		return nil, asProblem(err, http.StatusBadRequest, "badCSR")
	}
	chain, err := pki.ServedChain(x.call, issued.Issuer.Id)
	if err != nil {
		return nil, err
	}
	// certbot rejects a chain of one certificate, so a root that issues directly is included.
	o.Chain = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issued.DER})) + cmp.Or(string(chain), issued.Issuer.PEM+"\n")
	return x.orderResponse(http.StatusOK, o), x.storeOrder(o)
}

package breakglass

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

// certificatesPath has the client certificates in the inventory.
const certificatesPath = "sys/certificates/"

// findRest accounts for the mounts that the inventory does not cover, and for its entries outside
// of mounts, such as client certificates.
func (f *search) findRest(in *space) error {
	if !f.scope.Covers(in.View) {
		return nil
	}
	for _, sentence := range f.Inventory.NotCovered(in.View) {
		f.omit(whyNotCovered, in, kindMount, "", sentence)
	}
	if last := f.listRest(in, ""); last != nil {
		f.countCertificates(in, last)
		f.listRest(in, strings.TrimSuffix(certificatesPath, "/")+"0") // "0" follows "/"
	}
	return nil
}

// listRest stops at the first certificate after which the others need only be counted, and returns
// it.
func (f *search) listRest(in *space, after string) *inventory.Item {
	for item, err := range f.Inventory.List(in.View, f.now, inventory.Query{Path: "sys", After: after}) {
		switch {
		case err != nil:
			f.omit(whyUnreadable, in, item.Kind, item.Path, fault.From(err).Msg)
			continue
		case f.copies[in.Key(item.Key)]:
		case item.Kind == kindCopy && f.has(order.Lock, order.Seal):
			f.omit(whyCopy, in, kindCopy, item.Holder, "a copy of "+item.ParentPath())
		default:
			if reason := f.whyNotRevoked(in, item.Key); reason != "" {
				f.omit(reason, in, item.Kind, item.Path, "")
			}
		}
		if item.Kind == engine.KindClientCertificate && f.isFull(whyNotSelected) {
			return item
		}
	}
	return nil
}

func (f *search) whyNotRevoked(in *space, record string) string {
	switch {
	case f.created[in.Key(record)]:
	case !f.selected[in.Key(record)]:
		return whyNotSelected
	case !f.has(order.Revoke, order.Disable, order.Quarantine):
		return whyNoAction
	}
	return ""
}

// countCertificates opens none of the certificates that follow an item.
func (f *search) countCertificates(in *space, after *inventory.Item) {
	verified, previous := state.VerifiedTime(f.root, f.now).Unix(), access.FirstSerial(after.Key, nil)
	for record, x := range in.Scan(access.CertificatesPrefix, after.Key) {
		serial := access.FirstSerial(record, nil)
		if serial == previous {
			continue
		}
		previous = serial
		switch reason := f.whyNotRevoked(in, record); {
		case reason == "" || x.Expires <= verified:
		case f.isFull(reason):
			f.excluded[reason].count++
		default:
			f.omit(reason, in, engine.KindClientCertificate, certificatesPath+serial, "")
		}
	}
}

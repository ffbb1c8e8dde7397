package authority

import (
	"iter"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// certificatesPath is access.CertificatesPrefix as a domain's inventory sees it.
var certificatesPath = strings.TrimPrefix(access.CertificatesPrefix, "core/")

// credentials lists the certificates of clients and operators as certificates/SERIAL.
func credentials() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindClientCertificate},
		Scan: func(tx engine.Tx, after string) iter.Seq[string] {
			return func(yield func(string) bool) {
				for record := range tx.Scan(certificatesPath, after) {
					if name := record[:strings.LastIndexByte(record, '/')]; name > after && !yield(name) {
						return
					}
				}
			}
		},
		Get: certificateEntry,
		Describes: func(string) engine.Permission {
			return engine.Permission{Verb: engine.Read, Path: "certificates", Sudo: true}
		},
		Act: func(call *engine.Call, _ engine.Action) error {
			tx := state.Whole(call.Tx)
			for path := range tx.View.Scan("core/"+call.Path+"/", "") {
				if err := tx.View.CheckRemovable(path); err != nil {
					return err
				}
				tx.Delete(path)
			}
			return nil
		},
		Drill: engine.Drill{None: "the drill issues and revokes a certificate of its own"},
	}
}

func certificateEntry(call *engine.Call) (*engine.Entry, error) {
	serial, ok := strings.CutPrefix(call.Path, certificatesPath)
	if !ok {
		return nil, nil
	}
	serial, _, _ = strings.Cut(serial, "/")
	for record, x := range call.Tx.Scan(certificatesPath+serial+"/", "") {
		c, _, err := engine.Load(call.Tx, record, new(conclavev1.Certificate))
		if err != nil || x.Expires <= engine.VerifiedTime(call.Tx, call.Now).Unix() {
			return nil, err
		}
		return &engine.Entry{
			Kind: engine.KindClientCertificate, Labels: engine.Labels{Class: conclavev1.Class_CLASS_TLS_CERT, Owner: c.Owner, Environment: c.Environment}, Record: record,
			Made: c.Issued.AsTime(), Starts: c.Issued.AsTime(), Expires: engine.UnixTime(x.Expires), Parent: "ca", Holder: c.Name, Can: engine.Revoke,
			SelfRenewing: c.RenewalTtlSeconds != 0,
		}, nil
	}
	return nil, nil
}

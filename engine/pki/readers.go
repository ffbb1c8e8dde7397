package pki

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	// readerMemory is how long a reader stays known, and readerRefresh how often its time is
	// stored.
	readerMemory, readerRefresh = 7 * day, 6 * time.Hour
	maxReads                    = 5000
	// defaultOnly is the version of Vault's documents, which cover only the default issuer.
	defaultOnly = 0
)

// vaultDocuments are the paths whose readers need a trust document instead during a rotation.
var vaultDocuments = map[string]string{rootsDocument: "ca_chain", crlsDocument: "crl/pem"}

// versionOf identifies the set of CAs in a document. It is never defaultOnly.
func versionOf(issuers []*node) (version uint32) {
	for _, n := range issuers {
		version += crc32.ChecksumIEEE([]byte(n.form()))
	}
	return version | 1
}

// noteReader knows a reader by its address, because the documents need no login.
func noteReader(call *engine.Call, document string, version uint32) {
	if call.Remote.IsValid() {
		call.Count(document, version, call.Remote.String(), 1)
	}
}

func readerKey(address string, version uint32) string { return fmt.Sprint(address, " ", version) }

func loadReaders(call *engine.Call, document string) (*conclavev1.PKIReadersRecord, error) {
	r, _, err := engine.Load(call.Tx, readersPrefix+document, new(conclavev1.PKIReadersRecord))
	if r.Reads == nil {
		r.Reads = map[string]int64{}
	}
	oldest := call.Now.Add(-readerMemory).Unix()
	if maps.DeleteFunc(r.Reads, func(_ string, last int64) bool { return last < oldest }); r.Overflowed < oldest {
		r.Overflowed = 0
	}
	return r, err
}

// storeReaders takes the uses of one document. Polling causes a write only once per readerRefresh.
func storeReaders(call *engine.Call, uses []engine.Use) error {
	if len(uses) == 0 {
		return nil
	}
	r, err := loadReaders(call, uses[0].Subject)
	if err != nil {
		return err
	}
	changed := false
	for _, u := range uses {
		key, at := readerKey(u.Operation, u.Version), u.Last.Unix()
		last, known := r.Reads[key]
		if u.Operation == "" || !known && len(r.Reads) >= maxReads {
			last, r.Overflowed = r.Overflowed, at
		} else {
			r.Reads[key] = max(last, at)
		}
		changed = changed || u.Last.Sub(time.Unix(last, 0)) > readerRefresh
	}
	if !changed {
		return nil
	}
	return engine.Store(call.Tx, readersPrefix+uses[0].Subject, r)
}

// addReaders adds the readers of a document to a report, and returns whether all are known.
func (h hierarchy) addReaders(out *conclavev1.PKIRotation, document string, current uint32) (complete bool, err error) {
	r, err := loadReaders(h.call, document)
	readers := map[string]*conclavev1.PKIReader{}
	for _, key := range slices.Sorted(maps.Keys(r.Reads)) {
		address, _, _ := strings.Cut(key, " ")
		path := document
		if key == readerKey(address, defaultOnly) {
			path = vaultDocuments[document]
		}
		if r.Reads[key] >= readers[address].GetLastRead() {
			readers[address] = &conclavev1.PKIReader{Address: address, Path: h.self.Path + "/" + path, LastRead: r.Reads[key]}
		}
	}
	for _, address := range slices.Sorted(maps.Keys(readers)) {
		if out.Readers++; r.Reads[readerKey(address, current)] == 0 {
			out.OutdatedReaders = append(out.OutdatedReaders, readers[address])
		}
	}
	return r.Overflowed == 0, err
}

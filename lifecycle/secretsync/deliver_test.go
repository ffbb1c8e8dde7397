package secretsync

import (
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
)

type auditingHost struct {
	domain.Host
	namespaces []string
}

func (h *auditingHost) NoteIn(namespace, _ string, _ ...audit.Field) error {
	h.namespaces = append(h.namespaces, namespace)
	return nil
}

// The event had only the path of the namespace, which a search ignores. The test has no store,
// because a child namespace cannot reach one on loopback.
func TestEventOfASyncHasItsNamespace(t *testing.T) {
	host := new(auditingHost)
	w := &worker{store: new(Store), namespace: "id-of-shop"}
	w.store.Host = host
	w.SyncRecord = &peerv1.SyncRecord{Author: new(peerv1.Author)}
	change := new(task)
	change.CopyRecord = new(peerv1.CopyRecord)
	if err := w.note(change, "create"); err != nil || len(host.namespaces) != 1 || host.namespaces[0] != "id-of-shop" {
		t.Errorf("the events are in the namespaces %q: %v", host.namespaces, err)
	}
}

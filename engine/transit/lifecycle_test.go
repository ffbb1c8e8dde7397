package transit_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

const day = 24 * time.Hour

// urgent reports whether a version is in use without a backup.
func (m *mount) urgent() bool {
	for _, urgent := range engine.Awaiting(m.State.Begin()) {
		if urgent {
			return true
		}
	}
	return false
}

func (m *mount) versions() (n int) {
	for path := range m.State.Records() {
		if strings.HasPrefix(path, engine.Private+"versions/") {
			n++
		}
	}
	return n
}

func TestScheduledVersionsWaitForTheirBackup(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	m.write("keys/k", fields{"auto_rotate_period": "24h"})
	m.backUp()
	m.later(3 * day)
	key := m.read("keys/k")
	m.expect("the latest and the pending version", []any{key["latest_version"], key["pending_version"], m.urgent()}, []any{1, 2, false})
	m.fails(engine.Write, "encrypt/k", fields{"plaintext": "", "key_version": 2}, "higher than the latest")
	m.backUp()
	m.expect("the version after the backup", m.write("encrypt/k", fields{"plaintext": ""})["key_version"], 2)
	m.expect("a manual rotation", []any{m.write("keys/k/rotate", nil)["latest_version"], m.urgent()}, []any{3, true})
	m.later(day - time.Second)
	m.expect("the versions before the next period ends", m.versions(), 3)
}

func TestVersionsSkipAheadAfterLostWrites(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	old := m.encrypt("k")
	m.LoseWrites()
	m.later(100 * day)
	next := m.write("keys/k/rotate", nil)["latest_version"].(float64)
	if next <= 1000+100*24 {
		t.Errorf("version %v can be the number of a lost version", next)
	}
	m.expect("the version after that", m.write("keys/k/rotate", nil)["latest_version"], next+1)
	m.opens("k", old)
	m.fails(engine.Write, "decrypt/k", fields{"ciphertext": "vault:v2:AAAA"}, "a restore or a forced failover lost it")
}

func TestRetiringAVersionInUseWarns(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	m.encrypt("k")
	m.write("keys/k/rotate", nil)
	second := m.encrypt("k")
	m.write("keys/k/rotate", nil)
	m.read("keys/k/usage")
	m.later(31 * day)
	m.From.Caller = "billing"
	m.opens("k", second)
	m.write("keys/k/config", fields{"min_decryption_version": 3, "min_encryption_version": 3})
	m.expect("the warnings", m.last.Warnings, []string{`Version 2 of the key k was used in the last 30 days: decrypt by "billing" (last at 2030-02-01T00:00:00Z)`})
	m.fails(engine.Write, "decrypt/k", fields{"ciphertext": second}, "too old")
	m.write("keys/k/trim", fields{"min_available_version": 3})
	m.expect("the warnings, versions and receipts", []int{len(m.last.Warnings), m.versions(), len(m.do(engine.List, "receipts", nil)["keys"].([]any))}, []int{1, 1, 1})
	m.fails(engine.Write, "keys/k/config", fields{"min_decryption_version": 2}, "destroyed")
}

func TestDeletionWaits(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	sealed := m.encrypt("k")
	m.fails(engine.Delete, "keys/k", nil, "deletion is not allowed")
	m.write("keys/k/config", fields{"deletion_allowed": true})
	m.do(engine.Delete, "keys/k", nil)
	m.fails(engine.Write, "decrypt/k", fields{"ciphertext": sealed}, "not found")
	m.later(6 * day)
	m.opens(m.write("keys/k/undelete", nil)["name"].(string), sealed)
	for range 1100 { // more than one transaction destroys
		latest := m.write("keys/k/rotate", nil)["latest_version"]
		m.write("keys/k/config", fields{"min_decryption_version": latest})
	}
	// A write was guarded by every version that its response lists, so a key with thousands of them
	// could not be disabled or rotated.
	m.write("keys/k/config", fields{"min_decryption_version": 1})
	m.expect("few guards, and all versions in a read", []any{len(m.last.Tx.Guards) < 600, len(m.read("keys/k")["keys"].(fields))}, []any{true, 1101})
	m.do(engine.Delete, "keys/k", nil)
	m.later(2 * day)
	m.expect("the versions at the time of the first deletion's end", m.versions(), 1101)
	m.LoseWrites()
	m.later(6 * day)
	m.expect("the versions after a restore, which restarts the wait", m.versions(), 1101)
	m.later(7 * day)
	m.expect("the versions and receipts", []int{m.versions(), len(m.do(engine.List, "receipts", nil)["keys"].([]any))}, []int{0, 1})
	m.fails(engine.Write, "keys/k/undelete", nil, "no such key")
}

func TestRestoreLosesNoVersionOrRestriction(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	for _, name := range []string{"k", "other"} {
		m.write("keys/"+name, fields{"exportable": true, "allow_plaintext_backup": true})
	}
	backup, first := m.read("backup/k")["backup"], m.encrypt("k")
	m.write("keys/k/rotate", nil)
	second := m.encrypt("k")
	m.write("keys/k/config", fields{"min_decryption_version": 2, "disabled": true})
	m.fails(engine.Write, "restore", fields{"backup": backup}, "already exists")
	m.write("restore", fields{"backup": backup, "force": true})
	m.fails(engine.Write, "decrypt/k", fields{"ciphertext": second}, "disabled")
	m.fails(engine.Write, "restore/k", fields{"backup": m.read("backup/other")["backup"], "force": true}, "could undo")
	m.write("keys/k/config", fields{"disabled": false})
	m.opens("k", second)
	m.fails(engine.Write, "decrypt/k", fields{"ciphertext": first}, "too old")

	m.write("restore/other", fields{"backup": backup, "force": true})
	m.opens("other", first)
	m.expect("the replaced keys", len(m.do(engine.List, "deleted", nil)["keys"].([]any)), 1)

	data, _ := base64.StdEncoding.DecodeString(backup.(string))
	unsafe := strings.NewReplacer(`"derived":false,"kdf":0`, `"derived":true,"kdf":1`, `"convergent_encryption":false,"convergent_version":0`, `"convergent_encryption":true,"convergent_version":2`)
	m.fails(engine.Write, "restore/old", fields{"backup": b64(unsafe.Replace(string(data)))}, "unsafe convergent")
}

func TestRestrictionsAreReapplied(t *testing.T) {
	t.Parallel()
	lost, restored := newMount(t), newMount(t) // with the same random values
	sealed := lost.encrypt("k")
	restored.opens("k", restored.encrypt("k"))
	lost.write("keys/k/rotate", nil)
	lost.write("keys/k/config", fields{"min_decryption_version": 2, "disabled": true})
	restored.LoseWrites()
	for _, fact := range lost.last.Facts {
		err := restored.Hook(fact.Value, func(call *engine.Call) error {
			note, err := restored.Engine.Reapply(context.Background(), call)
			restored.expect("a note for "+fact.Value, note != "", true)
			return err
		})
		restored.expect("the error", err, nil)
	}
	restored.fails(engine.Write, "encrypt/k", fields{"plaintext": ""}, "disabled")
	restored.write("keys/k/config", fields{"disabled": false})
	restored.fails(engine.Write, "decrypt/k", fields{"ciphertext": sealed}, "too old")
	restored.opens("k", restored.encrypt("k"))
}

// No backup ever arrives here, so each successor has to take over without one.
func TestNoVersionReachesTheNonceLimit(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	m.write("config/keys", fields{"max_encryptions": 1000})
	batch, counts := make([]fields, 20), map[any]int{}
	for i := range batch {
		batch[i] = fields{"plaintext": ""}
	}
	for range 100 {
		for _, r := range m.write("encrypt/k", fields{"batch_input": batch})["batch_results"].([]any) {
			counts[r.(fields)["key_version"]]++
		}
	}
	m.expect("the encryptions by version", counts, "map[1:660 2:660 3:660 4:20]")
	var err error
	for n := 660; err == nil && n < 1000; n++ {
		_, err = m.try(engine.Write, "encrypt/k", fields{"plaintext": "", "key_version": 1})
	}
	m.expect("an old version stops", strings.Contains(fmt.Sprint(err), "max_encryptions"), true)
}

func TestForcedRestoreKeepsAKeyThatHasDiverged(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	m.write("keys/k", fields{"exportable": true, "allow_plaintext_backup": true})
	m.write("restore/copy", fields{"backup": m.read("backup/k")["backup"]})
	m.write("keys/k/rotate", nil)
	m.write("keys/copy/rotate", nil)
	sealed := m.encrypt("copy")
	m.fails(engine.Write, "restore/copy", fields{"backup": m.read("backup/k")["backup"], "force": true}, "has another version 2")
	m.opens("copy", sealed)
}

func TestReplacedKeyWaitsUnlessItsDeletionIsAllowed(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	m.write("config/keys", fields{"deletion_wait": 0})
	m.write("keys/other", fields{"exportable": true, "allow_plaintext_backup": true})
	m.encrypt("k")
	m.write("restore/k", fields{"backup": m.read("backup/other")["backup"], "force": true})
	m.later(6 * day)
	m.expect("the versions during the wait", m.versions(), 3)
	m.later(day)
	m.expect("the versions after the wait", m.versions(), 2)
}

func TestEncryptionDoesNotReplaceADeletedKey(t *testing.T) {
	t.Parallel()
	m := newMount(t)
	sealed := m.encrypt("k")
	m.write("keys/k/config", fields{"deletion_allowed": true})
	m.do(engine.Delete, "keys/k", nil)
	m.fails(engine.Write, "encrypt/k", fields{"plaintext": ""}, "it was deleted")
	m.encrypt("k.2")
	m.write("keys/k/undelete", nil)
	m.opens("k", sealed)
	m.do(engine.Delete, "keys/k", nil)
	m.later(7 * day)
	m.opens("k", m.encrypt("k"))
}

func TestRestrictionsAreReappliedToDeletedKeys(t *testing.T) {
	t.Parallel()
	lost, restored := newMount(t), newMount(t) // with the same random values
	for _, m := range []*mount{lost, restored} {
		m.encrypt("k")
		m.write("keys/k/config", fields{"deletion_allowed": true})
		m.do(engine.Delete, "keys/k", nil)
	}
	lost.write("keys/k/undelete", nil)
	lost.write("keys/k/config", fields{"disabled": true})
	for _, fact := range lost.last.Facts {
		restored.expect("the error", restored.Hook(fact.Value, func(call *engine.Call) error {
			_, err := restored.Engine.Reapply(context.Background(), call)
			return err
		}), nil)
	}
	restored.expect("the undeleted key is disabled", restored.write("keys/k/undelete", nil)["disabled"], true)
}

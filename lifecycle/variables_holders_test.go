package lifecycle_test

import (
	"cmp"
	"fmt"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

func exampleKey(n int) string { return fmt.Sprintf("example%017x", uint64(n)*0x9e3779b97f4a7c15) }

// holdersOf returns the readers of a variable, with a question mark for each uncertain one.
func (s service) holdersOf(environment, name string) (all []string) {
	s.Services.Readers.HandOver(s.Context())
	for _, r := range s.Must(engine.Read, environment+"/variables/"+name, new(conclavev1.Nothing)).(*conclavev1.VariableDetails).Readers {
		all = append(all, "<"+r.Name+map[bool]string{true: "?"}[r.Uncertain]+">")
	}
	return all
}

// readVersions gives KEY the values 2 to 5 in those versions, and copies them to prod.
func (s service) readVersions(reads map[string][]uint32) {
	s.Services.Readers.HandOver(s.Context())
	for n := 2; n <= 5; n++ {
		s.store(dev, "KEY", exampleKey(n))
		s.store(prod, fmt.Sprint("KEY_", n), exampleKey(n))
	}
	for name, versions := range reads {
		reader := s.named(name)
		for _, n := range versions {
			reader.Must(engine.Read, config, &conclavev1.GetRequest{Version: n})
		}
	}
	s.Services.Readers.HandOver(s.Context())
}

// A record had only the highest version of a reader.
func TestEachReceivedVersionIsRecorded(t *testing.T) {
	s := newService(t)
	s.readVersions(map[string][]uint32{"backward": {3, 2}, "skipping": {3, 5}})
	s.expect(s.holdersOf(prod, "KEY_2"), "<backward>", "!skipping")
	s.expect(s.holdersOf(prod, "KEY_3"), "<backward>", "<skipping>")
	s.expect(s.holdersOf(prod, "KEY_4"), "=[<first-operator>]")
}

func TestRecordsOfFormat6GiveNoFalseCertainty(t *testing.T) {
	s := newService(t)
	s.readVersions(map[string][]uint32{"backward": {3, 2}, "skipping": {3, 5}})
	s.CommitDirectly(func(tx *state.Tx) (err error) {
		for record := range tx.View.Scan(readers.Prefix, "") {
			stored, failure := state.Read(tx, record, new(peerv1.ReadersRecord))
			for _, x := range stored.GetReaders() {
				x.Received = nil
			}
			err = cmp.Or(err, failure, state.Write(tx, record, stored, 0))
		}
		return err
	})
	for range 2 {
		s.expect(s.holdersOf(prod, "KEY_2"), "<backward?>", "<skipping?>")
		s.expect(s.holdersOf(prod, "KEY_4"), "!backward", "<skipping?>")
		s.expect(s.holdersOf(prod, "KEY_5"), "!backward", "<skipping>")
		s.named("later").Op(engine.Read, config, "")
		s.Services.Readers.HandOver(s.Context()) // writes the record again
	}
}

// A caller who stores a guess must not learn whether a hidden secret or version has it.
func TestHoldersConfirmNoGuess(t *testing.T) {
	s := newService(t)
	s.readVersions(map[string][]uint32{"witness": {2, 3, 4}})
	s.Write("secret/delete/web/orders/dev/config", `{"versions": [2]}`)
	s.Write("secret/destroy/web/orders/dev/config", `{"versions": [3]}`)
	const own = `path "sys/variables/*" { capabilities = ["read", "update"] }
		path "secret/+/web/orders/prod/*" { capabilities = ["read", "update"] }
		`
	for name, c := range map[string]struct {
		rules string
		want  [3]string
	}{
		"none":     {``, [3]string{"!witness", "!witness", "!witness"}},
		"metadata": {`path "secret/metadata/web/orders/dev/*" { capabilities = ["read"] }`, [3]string{"!witness", "!witness", "!witness"}},
		"data":     {`path "secret/data/web/orders/dev/*" { capabilities = ["read"] }`, [3]string{"!witness", "!witness", "!witness"}},
		"reader":   {`path "secret/+/web/orders/dev/*" { capabilities = ["read"] }`, [3]string{"!witness", "!witness", "witness"}},
		"writer":   {`path "secret/+/web/orders/dev/*" { capabilities = ["read", "update"] }`, [3]string{"witness", "!witness", "witness"}},
	} {
		guesser := s.By(s.with(name, own+c.rules))
		for i, want := range c.want {
			variable := fmt.Sprint("KEY_", i+2)
			s.expect([]any{name, variable, guesser.Op(engine.Read, prod+"/variables/"+variable, "")}, "field:"+variable, want, "!example")
			s.expect([]any{name, variable, guesser.Write(prod+"/leaked", `{"names": %q, "dry_run": true}`, variable)}, "field:"+variable, want, "!example")
		}
	}
}

func TestAValueThatWasASettingHasAGapForViewers(t *testing.T) {
	s := newService(t)
	const gap = "show settings without recording"
	s.store(dev, "HOOK_PATH", "/hooks/"+exampleKey(1))
	s.store(dev, "LOG_PATH", "/var/log/app")
	s.store(dev, "API_KEY", exampleKey(2))
	s.expect(s.Op(engine.Read, dev+"/settings", ""), "/var/log/app", "!/hooks/")
	s.Write(dev+"/annotate", `{"variable": "LOG_PATH", "declared": "credential"}`)
	s.expect(s.Op(engine.Read, dev+"/variables/LOG_PATH", ""), gap)
	s.expect(s.Write(dev+"/leaked", `{"names": "LOG_PATH"}`), gap)
	s.expect(s.Write(dev+"/leaked", `{"names": "API_KEY"}`), "field:API_KEY", "!"+gap)
}

func TestActivityShowsLeaksAndTheEndOfAToken(t *testing.T) {
	t.Parallel()
	s := service{scenario.New(t).Unseal()}
	s.Write("sys/teams/web", `{}`)
	s.Write("sys/services/web/orders", `{}`)
	s.store(dev, "KEY", exampleKey(1))
	id := s.Write("sys/apps/web/orders/dev/tokens", `{"name": "mailer"}`)["id"]
	s.expect(s.Op(engine.Read, "sys/teams/web/activity", ""), "created the service token mailer", "!has since")
	s.Write("auth/token/revoke-accessor", `{"accessor": %q}`, id)
	s.Write(dev+"/leaked", `{"names": "KEY", "dry_run": true}`)
	s.expect(s.Op(engine.Read, "sys/teams/web/activity", ""), "has since been revoked", "!as leaked")
	s.Write(dev+"/leaked", `{"names": "KEY"}`)
	s.expect(s.Op(engine.Read, "sys/teams/web/activity", ""), "marked KEY as leaked")
}

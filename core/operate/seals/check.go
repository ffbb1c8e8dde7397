package seals

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

var errChanged = fault.New(fault.Unavailable, "the seals or the root key changed during the check")

// outcome is the result of a check.
type outcome struct {
	// proved is the generation of the root key that the seal has decrypted, or 0.
	proved  uint32
	problem error
}

// check checks a seal and records the outcome, unless ctx has ended.
func (s *Store) check(ctx context.Context, h *health, limit time.Duration) {
	soon, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	o := s.maintain(soon, h.name)
	if ctx.Err() == nil && !s.Unsealer.Sealed() && s.record(h, o) && o.problem != errChanged {
		_ = s.Host.Note("seals/failing", audit.Field{Name: "seal", Value: h.name}, audit.Field{Name: "reason", Value: o.problem.Error()}) // a failed audit log stops the node
	}
}

// maintain proves that a cold start would work with a seal: it decrypts the real file. It replaces
// a file that fails or that depends on an old version of the key.
func (s *Store) maintain(ctx context.Context, name string) outcome {
	configured, err := s.Find(name)
	if err != nil {
		return outcome{problem: err}
	}
	r, err := s.approved()
	a := named(r, name)
	if a == nil {
		return outcome{problem: cmp.Or[error](err, errChanged)}
	}
	var n fileName
	err = s.Unsealer.WithRoot(func(root *secret.Bytes, now *fsm.State) error {
		n = nameOf(a, generationOf(now), root)
		return nil
	})
	if err != nil {
		return outcome{problem: err}
	}
	file, failed := s.prove(ctx, configured, a, n)
	switch replaced, err := s.refresh(ctx, configured, a, n, file); {
	case err != nil && failed == nil:
		return outcome{n.generation, fault.New(fault.KindOf(err), "it decrypts, but cannot encrypt: %v", err)}
	case err != nil && failed != ErrNoFile:
		return outcome{problem: failed}
	case err != nil:
		return outcome{problem: err}
	case replaced:
		if failed != nil && failed != ErrNoFile {
			s.Host.Logger().Warn("replaced a seal file that could not be decrypted", "seal", name, "reason", failed)
			_ = s.Host.Note("seals/repaired", audit.Field{Name: "seal", Value: name}, audit.Field{Name: "reason", Value: failed.Error()}) // a log that fails ends the node
		}
		if _, err := s.prove(ctx, configured, a, n); err != nil {
			return outcome{problem: err}
		}
	}
	// Another file of this generation is from a rekey that has not committed.
	return outcome{n.generation, s.remove(func(_ *fsm.State, other fileName) bool {
		return other.seal == n.seal && other.id == n.id && other.generation == n.generation && other != n
	})}
}

// prove returns a file if the seal decrypts it to the root key that its name stands for.
func (s *Store) prove(ctx context.Context, w seal.Wrapper, a *peerv1.ApprovedSeal, n fileName) (*seal.File, error) {
	file, err := s.read(n, s.binding(n.seal))
	if err != nil {
		return nil, err
	}
	root, err := file.Open(ctx, w)
	defer root.Wipe()
	if err == nil && nameOf(a, n.generation, root) != n {
		err = fault.New(fault.Invalid, "it contains another key than the root key")
	}
	if err != nil {
		return nil, s.naming(n, err)
	}
	return file, nil
}

// refresh writes a file, unless the proven one is known to use the newest version of the key.
func (s *Store) refresh(ctx context.Context, c Configured, a *peerv1.ApprovedSeal, n fileName, proven *seal.File) (replaced bool, err error) {
	seed, err := s.newSeed(ctx, c, a)
	if err != nil {
		return false, err
	}
	defer seed.Wipe()
	if proven != nil && seed.Version != "" && seed.Version == proven.Version && seed.Key == proven.Key {
		return false, nil
	}
	if err := seed.Verify(ctx, c); err != nil {
		return false, err
	}
	var file *seal.File
	err = s.Unsealer.WithRoot(func(root *secret.Bytes, now *fsm.State) (err error) {
		if nameOf(a, generationOf(now), root) != n {
			return errChanged
		}
		file, err = seed.Protect(root, n.generation)
		return err
	})
	if err != nil {
		return false, err
	}
	return true, s.write(n, file)
}

// newSeed returns a seed that is encrypted by the key that the key holders have approved.
func (s *Store) newSeed(ctx context.Context, c Configured, a *peerv1.ApprovedSeal) (*seal.Seed, error) {
	seed, err := seal.NewSeed(ctx, c, s.binding(a.Name))
	if err == nil && (c.Type != a.Type || seed.Key != a.Key) {
		seed.Wipe()
		return nil, fault.New(fault.Precondition, "the configuration selects %s, but the key holders approved %s; correct it, or run 'conclave operator seals add %s'",
			describe(c.Type, seed.Key), describe(a.Type, a.Key), advice.Quote(a.Name))
	}
	return seed, err
}

func describe(kind, key string) string {
	if key == "" {
		return "a seal of the type " + kind
	}
	return "the " + kind + " key " + key
}

// rekeyPatience is how long a seal that hangs can delay a rekey.
const rekeyPatience = 4 * time.Second

// BeforeRekey writes the files for the next root key. The rekey commits only afterward, so whenever
// all nodes are killed, either the old or the new file has the root key. A seal that fails does not
// stop the rekey: it is off until a later check can write its file.
func (s *Store) BeforeRekey(ctx context.Context, next *secret.Bytes) {
	ctx, cancel := context.WithTimeout(ctx, rekeyPatience)
	defer cancel()
	if now := s.Host.State(); len(listed(now).Seals) > 0 {
		if err := s.writeAll(ctx, next, generationOf(now)+1); err != nil {
			s.Host.Logger().Warn("a seal cannot protect the new root key yet", "reason", err)
		}
	}
}

// writeAll writes a file with a new seed for each approved seal.
func (s *Store) writeAll(ctx context.Context, root *secret.Bytes, generation uint32) error {
	r, err := s.approved()
	if err != nil {
		return err
	}
	errs := make([]error, len(r.Seals))
	var all sync.WaitGroup
	for i, a := range r.Seals {
		all.Go(func() {
			if err := s.writeOne(ctx, a, root, generation); err != nil {
				errs[i] = fmt.Errorf("seal %s: %w", a.Name, err)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

func (s *Store) writeOne(ctx context.Context, a *peerv1.ApprovedSeal, root *secret.Bytes, generation uint32) error {
	configured, _, err := s.find(a.Name)
	if err != nil {
		return err
	}
	seed, err := s.newSeed(ctx, configured, a)
	if err != nil {
		return err
	}
	defer seed.Wipe()
	if err := seed.Verify(ctx, configured); err != nil {
		return err
	}
	file, err := seed.Protect(root, generation)
	if err != nil {
		return err
	}
	return s.write(nameOf(a, generation, root), file)
}

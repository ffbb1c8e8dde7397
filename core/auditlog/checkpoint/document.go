package checkpoint

import (
	"context"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
)

// Fresh signs a checkpoint now, on the leader. The caller must not hold the keys.
func (s *Store) Fresh(ctx context.Context) (c *audit.ClusterCheckpoint, err error) {
	for range 5 { // the job or a request may sign one meanwhile
		d := s.gather(ctx)
		_, err = domain.Try(ctx, s.Host, func(tx *state.Tx) (err error) {
			c, err = s.sign(tx, d)
			return err
		})
		if err != domain.ErrConflict {
			break
		}
	}
	return c, err
}

// SignDocument signs with the key of the checkpoints, in a transaction of the root namespace.
func SignDocument(tx *state.Tx, document []byte) (*audit.DocumentSignature, error) {
	k, err := loadSigner(tx)
	defer k.wipe()
	if err != nil {
		return nil, err
	}
	if !k.exists() {
		return nil, errNoSigner
	}
	return audit.SignDocument(k.seed(), document)
}

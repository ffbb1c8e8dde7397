package core_test

import (
	"time"

	"github.com/conclave-secrets/conclave/fsm"
)

func (n *alone) StaleView() (*fsm.State, time.Time, time.Duration, error) {
	return n.fsm.State(), n.Now(), 0, nil
}

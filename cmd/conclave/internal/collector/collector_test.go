package collector

import (
	"fmt"
	"runtime"
	"runtime/metrics"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// start repeats the start of a process with a value of GOGC.
func start(t *testing.T, gogc string) {
	t.Setenv("GOGC", gogc)
	previous := SetPercent(100)
	t.Cleanup(func() { SetPercent(previous) })
	runtime.GC()
	resume = postpone()
}

func percentIs(want uint64) error {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	if got := sample[0].Value.Uint64(); got != want {
		return fmt.Errorf("the percentage is %d, want %d", got, want)
	}
	return nil
}

func TestOnlyTheFirstCollectionIsPostponed(t *testing.T) {
	start(t, "")
	if err := percentIs(startPercent); err != nil {
		t.Error(err)
	}
	runtime.GC()
	testwait.Eventually(t, func() error { return percentIs(100) })
}

func TestSettingOutlastsTheFirstCollection(t *testing.T) {
	start(t, "")
	previous := SetPercent(10)
	resume() // as the collection does
	if err := percentIs(10); err != nil || previous != 100 {
		t.Errorf("the previous percentage is %d: %v", previous, err)
	}
}

func TestEnvironmentTakesPrecedence(t *testing.T) {
	start(t, "100")
	if err := percentIs(100); err != nil {
		t.Error(err)
	}
}

package govern_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// An order stayed incomplete until somebody resumed it.
func TestOrderNoticesReplacedSecrets(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		said := r.Activate(scenario.Statement("path=secret/web/*", order.Rotate))
		r.Finish(said)
		defer r.RunJobs()()
		expect := func(situation, targets string, resumptions int) {
			t.Helper()
			<-time.After(time.Minute)
			o := r.Alice.Must(engine.Read, scenario.OrdersPath+"/"+said.Id, new(conclavev1.Nothing)).(*conclavev1.Order)
			got := scenario.DescribeTargets(r.TargetsOf(said), true)
			if n := strings.Count(fmt.Sprint(o.Timeline), `"resumed"`); got != targets || n != resumptions || o.State != order.Done {
				t.Fatalf("%s, the order is %s, was resumed %d times, and has %s", situation, o.State, n, got)
			}
		}
		r.Op(engine.Write, "secret/data/web/dev", `{"data": {"password": "first", "host": "db"}}`)
		expect("with the same password", "secret/web/dev:manual secret/web/prod:manual", 0)

		r.Op(engine.Write, "sys/rotation/policies/web", `{"path": "secret/web/prod", "max_age": "900d", "rotator": "generate"}`)
		r.Op(engine.Write, "secret/data/web/dev", `{"data": {"password": "second"}}`)
		expect("with one new password", "secret/web/dev:done secret/web/prod:manual", 1)

		r.Op(engine.Write, "secret/data/web/prod", `{"data": {"password": "third"}}`)
		expect("with two", "secret/web/dev:done secret/web/prod:done", 2)
	})
}

package lifecycle_test

import (
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// The mover became the only author, so no report named the person who had stored the value.
func TestMoveKeepsTheWritersOfAValue(t *testing.T) {
	s := newService(t)
	s.Person("dana").JSON(engine.Write, "secret/data/web/shared/dev/old", `{"data": {"password": "example-of-dana"}}`)
	s.Op(engine.Delete, "secret/metadata/web/shared/dev/db", "")
	s.Write("sys/move", `{"from": "secret/web/shared/dev/old", "to": "secret/web/shared/dev/db"}`)
	s.Write(dev, setURL)
	s.expect(s.Op(engine.Read, dev+"/variables/URL", "")["readers"], "dana")
	s.expect(s.Op(engine.Read, "sys/readers/"+target, "")["readers"], "=[]")
	s.expect(s.Write("sys/access/offboard", `{"person": "dana", "dry_run": true}`)["read"], "secret/web/shared/dev/db")
}

// A move made the writer of one field a certain reader of all fields, also of later ones.
func TestMoveInventsNoReader(t *testing.T) {
	s := newService(t)
	const old = "secret/data/web/shared/dev/old"
	s.Person("dana").JSON(engine.Write, old, `{"data": {"other": "example-of-dana"}}`)
	s.Write(old, `{"data": {"other": "example-of-dana", "password": "example-of-the-lead"}}`)
	s.Op(engine.Delete, "secret/metadata/web/shared/dev/db", "")
	s.Write("sys/move", `{"from": "secret/web/shared/dev/old", "to": "secret/web/shared/dev/db"}`)
	s.Write(dev, setURL)
	readers := s.Must(engine.Read, dev+"/variables/URL", new(conclavev1.Nothing)).(*conclavev1.VariableDetails).Readers
	isCertain := func(r *conclavev1.VariableReader) bool { return strings.Contains(r.Name, "dana") && !r.Uncertain }
	if len(readers) == 0 || slices.ContainsFunc(readers, isCertain) {
		t.Errorf("dana never had the password, but its readers are %v", readers)
	}
}

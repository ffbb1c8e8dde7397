//go:build linux

package web_test

import (
	"fmt"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestAuditPagesDivideABatch(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	var want []string
	for _, size := range []int{3, 230, 10} {
		batch := new(conclavev1.BatchWriteRequest)
		for range size {
			name := fmt.Sprintf("app/%03d", len(want))
			want = append(want, "write secret/data/"+name)
			batch.Writes = append(batch.Writes, &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Put{Put: &conclavev1.PutRequest{
				Path: name, Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"a": "b"}`)}},
			}}})
		}
		_, err := conclavev1.NewKVClient(w.operator.Conn()).BatchWrite(t.Context(), batch)
		w.check(err)
	}
	first := w.asRoot().get("audit?path=secret/data/app")
	w.expect(len(elements(elements(first.root, "tbody")[0], "tr")), 100)
	w.expect(sorted(first.column("Request")), want)
}

// The reads with which pages fill their lists pushed all other records off the first page.
func TestAuditHidesRoutineReads(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.asRoot()
	w.write("secret/data/app", fields{"data": fields{"a": "b"}})
	for range 15 {
		v.get(".")
	}
	w.expect(v.get("audit").hides("Next page").column("Request")[0], "write secret/data/app")
	v.get("audit?path=sys").shows("sys/search")
}

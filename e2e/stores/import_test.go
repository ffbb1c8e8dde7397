//go:build accept

package stores

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/importer/cloudimport"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestImportTime(t *testing.T) {
	testsize.Bench(t)
	const secrets = 1000
	store, to, value := smtest.Start(t), clienttest.Connect(t, clienttest.Start(t, 3).Config), strings.Repeat("x", 256)
	for i := range secrets {
		store.Set(strconv.Itoa(i), sm.Text(value))
	}
	began := time.Now()
	for i := range secrets {
		if _, err := to.KV("secret").Put(t.Context(), "plain/"+strconv.Itoa(i), client.Bytes([]byte(value))); err != nil {
			t.Fatal(err)
		}
	}
	plain := time.Since(began).Seconds()
	imports := func(copied int) float64 {
		began := time.Now()
		r, err := cloudimport.Run(t.Context(), cloudimport.AWS(store.Client(), smtest.Region, ""), to, cloudimport.Options{Destination: "secret/aws"})
		if err != nil || r.Copied[cloudimport.Secrets] != copied || len(r.Left) > 0 {
			t.Fatalf("got %+v, %v", r, err)
		}
		return time.Since(began).Seconds()
	}
	first, second := imports(secrets), imports(0)
	harness.Figure(t, "1,000 secrets of 256 bytes from the AWS stand-in into three nodes in one process, against 1,000 sequential writes", "none",
		"the import takes %.1f s (%.2f times the writes), and a repeated one %.1f s (%.2f times)", first, first/plain, second, second/plain)
}

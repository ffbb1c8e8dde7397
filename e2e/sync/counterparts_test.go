//go:build accept && linux

package sync

import (
	"crypto/rand"
	"fmt"
	"os/exec"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	toaws "github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/aws"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestStandInWithTheSDK(t *testing.T) {
	testsize.FullOnly(t, "it downloads and builds the SDK")
	t.Parallel()
	server, now := smtest.Start(t), time.Now()
	server.Reliable()                                // each response is checked
	server.SetClock(func() time.Time { return now }) // all requests fall into one second
	for i := range 150 {
		server.Set(fmt.Sprint("listed/", i), sm.Text("x"))
	}
	program := exec.CommandContext(t.Context(), "go", "run", "-C", "awssdk", ".", server.URL, smtest.Region, server.Keys.AccessKeyID)
	if out, err := program.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if value, err := server.Client().Get(t.Context(), "app/db"); err != nil || string(value.SecretBinary) != "\x00\xff" {
		t.Errorf("the client does not read what the SDK wrote: %+v, %v", value, err)
	}
}

func TestMoto(t *testing.T) {
	testsize.FullOnly(t, "it needs moto")
	t.Parallel()
	endpoint, keys := harness.StartMoto(t), aws.Credentials{AccessKeyID: rand.Text(), SecretAccessKey: rand.Text()}
	api := sm.New(cloud.Direct(), aws.Static(keys), smtest.Region, endpoint)
	destinationtest.Run(t, toaws.Kind, func(t testing.TB) *destinationtest.Store {
		return &destinationtest.Store{
			Settings: &conclavev1.SyncDestination{Url: endpoint, Region: smtest.Region, ClientId: keys.AccessKeyID, Secret: keys.SecretAccessKey, AllowLoopback: true},
			Get: func(name string) (string, bool) {
				value, err := api.Get(t.Context(), name)
				return string(value.Bytes()), err == nil
			},
			Set: func(name, value string) {
				version := rand.Text() + rand.Text()
				_, err := api.Create(t.Context(), name, version, "", sm.Text(value))
				if aws.Code(err) == sm.Exists {
					err = api.Put(t.Context(), name, version, sm.Current, sm.Text(value))
				}
				if err != nil {
					t.Fatal(err)
				}
			},
		}
	})
}

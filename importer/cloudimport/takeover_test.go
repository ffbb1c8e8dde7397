package cloudimport_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/importer/cloudimport"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
	"github.com/conclave-secrets/conclave/internal/cloud/infisical/infisicaltest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// The import and the sync must agree on the location, name, version and field of an original.
func TestSyncTakesOverTheOriginals(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	amazon, microsoft, selfHosted := smtest.Start(t), azuretest.Start(t), infisicaltest.Start(t)
	for _, c := range []struct {
		from              *cloudimport.Source
		store             *destinationtest.Store
		name, path, field string
	}{
		{cloudimport.AWS(amazon.Client(), smtest.Region, ""), destinationtest.OfAWS(amazon), "/app/key", "app/key", "value"},
		{cloudimport.Azure(microsoft.Vault(), ""), destinationtest.OfAzure(t, microsoft), "App-Key", "App-Key", "value"},
		{cloudimport.Infisical(selfHosted.Client(), "/"), destinationtest.OfInfisical(selfHosted), "/app/KEY", "app", "KEY"},
	} {
		kind := c.store.Settings.Store
		write := func(path string, in object) (out object) {
			response, err := to.Call(t.Context(), "write", path, in)
			if err = cmp.Or(err, json.Unmarshal(response, &out)); err != nil {
				t.Fatal(path, err)
			}
			return out
		}
		c.store.Set(c.name, "imported")
		if _, err := cloudimport.Run(t.Context(), c.from, to, cloudimport.Options{Destination: "secret/" + kind, Environment: "prod"}); err != nil {
			t.Fatal(err)
		}
		settings := object{"path": "secret/" + kind, "environment": "prod", "destination": c.store.Settings}
		settings["take_over"] = write("sys/sync/"+kind+"/plan", object{"sync": settings, "take_over": true})["take_over"]
		write("sys/sync/"+kind, settings)
		write("secret/data/"+kind+"/"+c.path, object{"data": object{c.field: "changed"}})
		testwait.Eventually(t, func() error {
			if got, _ := c.store.Get(c.name); got != "changed" {
				return fmt.Errorf("the original in %s is %q", kind, got)
			}
			return nil
		})
	}
}

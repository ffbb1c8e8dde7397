package govern_test

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// readConfig returns the accessor of a new token that has read the variables with some parameters.
func (s leakStage) readConfig(name, parameters string) string {
	s.Policy("viewer", `path "secret/data/web/*" { capabilities = ["read"] }`)
	reader := s.NamedToken(name, "viewer")
	s.By(reader.Token).Op(engine.Read, "secret/data/web/shop/prod/config", parameters)
	s.Services.Readers.Flush(s.Context())
	s.Advance(time.Minute)
	return reader.Accessor
}

// The secret of a schedule got all earlier readers of the config, and none of the later ones.
func TestReadersOfAScheduledCredentialAreThoseOfItsValue(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.set("prod", "PORT", "1")
		s.readConfig("unaware", "")
		s.set("prod", "API_KEY", exposed)
		s.readConfig("ahead-of-the-move", "")
		s.Write(shopSchedule+"/schedule", `{"rotator": "random", "every": "30d"}`)
		s.readConfig("from-the-history", `{"version": 2}`)
		want := []string{"!unaware", "ahead-of-the-move", "from-the-history"}
		s.says(s.Write(shop+"prod/leaked", `{"names": "API_KEY", "dry_run": true}`), want...)
		said := s.Activate(scenario.Statement("read="+scheduledKey+" since=1999-01-01", order.Revoke))
		s.Finish(said)
		s.says(s.TargetsOf(said), want...)
	})
}

// The order was done, because it searched only for the current values.
func TestOrderFindsACopyOfAReplacedValue(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.set("prod", "API_KEY", exposed)
		s.put("secret/pay/key", exposed)
		accessor := s.readConfig("job", "")
		s.set("prod", "API_KEY", fresh)
		s.says(s.PlanOf("token="+accessor, order.Rotate), "select path=secret/pay/key")
	})
}

// Only a reader's highest version was compared, and the order did not say that it can miss readers.
func TestOrderCoversReadersOfSeveralVersionsOfTheConfig(t *testing.T) {
	withShop(t, func(s leakStage) {
		const config, selector = "secret/data/web/shop/prod/config", "read=" + scheduledKey + " since=1999-01-01"
		s.Policy("viewer", `path "secret/data/web/*" { capabilities = ["read"] }`)
		s.set("prod", "API_KEY", exposed)
		s.set("prod", "COPY", exposed)
		s.Write(shopSchedule+"/schedule", `{"rotator": "random", "every": "30d"}`)
		returning := s.By(s.NamedToken("returning", "viewer").Token)
		returning.Op(engine.Read, config, "")
		s.Advance(2 * time.Hour)
		s.Write(shop+"prod", `{"unset": "COPY"}`)
		s.Advance(2 * time.Hour)
		returning.Op(engine.Read, config, "")
		s.readConfig("newcomer", "")

		s.says(s.Write(shop+"prod/leaked", `{"names": "API_KEY", "dry_run": true}`), "returning", "!newcomer", "!uncertain")
		s.Write("secret/destroy/web/shop/prod/config", `{"versions": [1]}`)
		const gap = "were not searched in " + shopConfig
		s.says(s.LeftOut(selector, "incomplete-readers", order.Revoke), gap)
		said := s.Activate(scenario.Statement(selector, order.Revoke))
		s.Finish(said)
		s.says(s.TargetsOf(said), "returning", "!newcomer")
		s.says(scenario.ExclusionsIn(s.Alice.Op(engine.Read, scenario.OrdersPath+"/"+said.Id, ""), "incomplete-readers"), gap)
	})
}

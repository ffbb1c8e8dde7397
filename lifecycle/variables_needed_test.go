package lifecycle_test

import (
	"fmt"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
)

// breakTarget deletes the target while the service's variables are deleted, so that nothing needs
// it.
func (s service) breakTarget() {
	s.Helper()
	s.Op(engine.Delete, config, "")
	s.Op(engine.Delete, target, "")
	s.Must(engine.Write, "secret/undelete/web/orders/dev/config", new(conclavev1.VersionsRequest))
}

// Each of these requests succeeded with a warning, and the service no longer started.
func TestNoRouteTakesATargetFromAService(t *testing.T) {
	const db = "web/shared/dev/db"
	raw := &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte("raw")}}
	json := func(text string) *conclavev1.CallRequest { return &conclavev1.CallRequest{Input: []byte(text)} }
	const move = `{"from": "secret/` + db + `", "to": "secret/web/shared/dev/other"}`
	for name, op := range map[string]core.Op{
		"delete":         {Verb: engine.Delete, Path: target, Input: json("")},
		"delete version": {Verb: engine.Write, Path: "secret/delete/" + db, Input: json(`{"versions": [1]}`)},
		"destroy":        {Verb: engine.Write, Path: "secret/destroy/" + db, Input: json(`{"versions": [1]}`)},
		"purge":          {Verb: engine.Delete, Path: "secret/metadata/" + db, Input: json("")},
		"AWS deletion":   {Verb: engine.Delete, Path: "secret/metadata/" + db, Input: &conclavev1.StagedDeleteRequest{RecoveryWindowSeconds: 3600}},
		"put":            {Verb: engine.Write, Path: target, Input: json(`{"data": {"other": "1"}}`)},
		"put bytes":      {Verb: engine.Write, Path: target, Input: &conclavev1.PutRequest{Value: raw}},
		"patch":          {Verb: engine.Patch, Path: target, Input: json(`{"data": {"password": null, "other": "1"}}`)},
		"relabel":        {Verb: engine.Write, Path: "secret/metadata/" + db, Input: json(`{"owner": "shop"}`)},
		"move":           {Verb: engine.Write, Path: "sys/move", Input: json(move)},
		"move check":     {Verb: engine.Write, Path: "sys/move/check", Input: json(move)},
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			s.Write(dev, setURL)
			_, err := s.Do(s.Request(op.Verb, op.Path, op.Input))
			s.expect(err, "web/orders (dev) would no longer start", "URL in web/orders (dev)", "conclave env unset URL --service web/orders --env dev")
			s.expect(s.statuses(dev), "=[<KEY credential > <PORT setting > <URL credential >]")
			s.Write(dev, `{"unset": "URL"}`)
			s.Must(op.Verb, op.Path, op.Input)
		})
	}
}

func TestWhatNoServiceNeedsCanGo(t *testing.T) {
	s := newService(t)
	s.Write(dev, setURL)
	s.Write(target, `{"data": {"password": "second", "other": "1"}}`)
	s.Op(engine.Patch, target, `{"data": {"other": null}}`)
	s.Write("secret/destroy/web/shared/dev/db", `{"versions": [1, 2]}`)
	s.breakTarget()
	s.Op(engine.Delete, "secret/metadata/web/shared/dev/db", "") // the service is broken already
}

func TestARejectionNamesOnlyReadableServices(t *testing.T) {
	s := newService(t)
	s.Write(dev, setURL)
	_, err := s.As(s.with("shared", `path "secret/data/web/shared/*" { capabilities = ["delete"] }`), engine.Delete, target, "")
	s.expect(err, "1 service that you cannot read", "ask an admin", "!orders", "!URL")
}

func TestAMountStaysWhileAServiceRefersToIt(t *testing.T) {
	s := newService(t)
	s.Write("sys/mounts/other", `{"type": "kv", "options": {"version": "2"}}`)
	s.Write("other/data/web/shared/dev/db", `{"data": {"password": "shared"}}`)
	s.Write("other/metadata/web/shared/dev/db", `{"owner": "web", "environment": "dev"}`)
	s.Write(dev, `{"grant": true, "set": [{"name": "URL", "reference": true, "value": "${other/web/shared/dev/db#password}"}]}`)
	s.Rejects(engine.Delete, "sys/mounts/other", "", "URL in web/orders (dev)")
	s.Rejects(engine.Write, "sys/remount", `{"from": "other", "to": "aside"}`, "without the mount other")
	s.Write("sys/mounts/other/tune", `{"description": "shared"}`)
	s.Write(dev, `{"unset": "URL"}`)
	s.Op(engine.Delete, "sys/mounts/other", "")
}

func TestASetStaysWhileAServiceIncludesIt(t *testing.T) {
	s := newServiceWithSets(t)
	const set = "secret/data/web/common/dev/config"
	s.store(commonSet, "REGION", "west")
	s.Write(dev, `{"include": "web/common", "grant": true, "set": [{"name": "A", "value": "${REGION}", "reference": true}]}`)
	s.Rejects(engine.Write, set, `{"data": {"HOST": "common"}}`, "A in web/orders (dev)")
	s.Write(dev, `{"unset": "A"}`)
	s.Write(set, `{"data": {"HOST": "common"}}`)
	s.Rejects(engine.Delete, set, "", "env include --remove web/common")
}

// The purge of a set or a target would be rejected while a service still has its variables.
func TestAPurgeBeginsWithTheServices(t *testing.T) {
	o := newOffice(t)
	o.lead.Write("sys/services/web/common", `{"shared": true}`)
	o.lead.store(commonSet, "HOST", "common")
	o.lead.Write(dev, `{"include": "web/common", "grant": true}`)
	for _, name := range o.lead.Write("sys/teams/web/remove-environment", `{"environment": "dev", "dry_run": true}`)["secrets"].([]any) {
		o.lead.Op(engine.Delete, fmt.Sprint("secret/metadata/", name), "")
	}
	o.lead.Write("sys/teams/web/remove-environment", `{"environment": "dev"}`)
}

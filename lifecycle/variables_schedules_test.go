package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
)

const (
	rotations = "sys/apps/web/orders/dev/rotations/"
	firstKey  = "aaaaaaaabbbbbbbbccccccccdddddddd"
	inPlace   = `{"rotator": "database"}`
	shopURL   = "postgres://shop:" + "p%40ss@db.example/shop"
)

func (s service) setText(name, text string) {
	s.Helper()
	s.Write(dev, `{"grant": true, "set": [{"name": %q, "value": %q, "reference": %t}]}`, name, text, strings.Contains(text, "${"))
}

func (s service) moved(name string) map[string]string {
	return dotenv.Fields(s.Must(engine.Read, "secret/data/web/orders/dev/"+name, new(conclavev1.GetRequest)).(*conclavev1.GetResponse).Value.GetObject())
}

func (s service) referenceTexts() (all []string) {
	for _, r := range s.Must(engine.Read, config, new(conclavev1.GetRequest)).(*conclavev1.GetResponse).References {
		all = append(all, r.Name+"="+strings.ReplaceAll(reference.Text(r), "secret/web/orders/dev/", ""))
	}
	return all
}

func TestScheduleMovesOnlyTheCredential(t *testing.T) {
	s := newService(t)
	s.setText("URL", shopURL)
	s.setText("DSN", "host=db user=shop pass"+"word='a b'")
	s.setText("DB_PASSWORD", firstKey)
	s.setText("JOINED", "mysql://shop:${DB_PASSWORD|url}@db/shop")
	s.setText("TOKEN", firstKey+"1")
	s.setText("ID", "first")
	s.Write("secret/data/web/orders/dev/TOKEN", `{"data": {"other": "kept"}}`)
	s.Write(dev+"/leaked", `{"names": ["URL"]}`)
	s.ReadAs("aaaaaaaaaaaaaaaa", "web/orders/dev/config")
	stored := s.RotationState("web/orders/dev/config").Text("rotated")
	s.Advance(48 * time.Hour)
	s.expect(s.Write(rotations+"URL/schedule", `{"rotator": "database", "dry_run": true}`), "in place, at db.example:5432/shop (URL)", "becomes a reference", "!p@ss", "!p%40ss")
	s.expect(s.referenceTexts(), "=[JOINED=mysql://shop:${DB_PASSWORD|url}@db/shop]")
	s.Write(rotations+"URL/schedule", inPlace)
	s.expect(s.Write(rotations+"URL", `{"here": true}`), "no grace period", "notes:[compromised rotating]", "rotated:"+stored)
	s.Write(rotations+"DSN/schedule", inPlace)
	s.expect(s.Write(rotations+"DSN", `{"here": true}`), "changes its only password in place", "!no grace period")
	s.setText("COPY", firstKey)
	isCopy := func(name string) string { return "config#" + name + " has the same value" }
	s.expect(s.Write(rotations+"JOINED/schedule", `{"dry_run": true}`), isCopy("COPY"), "!"+isCopy("DB_PASSWORD"))
	s.Write(rotations+"JOINED/schedule", `{"unrelated": ["COPY", "TOKEN"]}`)
	s.Write(rotations+"TOKEN/schedule", `{"rotator": "script", "id_variable": "ID"}`)
	s.expect(s.referenceTexts(), "shop:${URL#value|url}@db.example/shop", "password='${DSN#value}'", "shop:${DB_PASSWORD#value|url}@db/",
		"DB_PASSWORD=${DB_PASSWORD#value}", "TOKEN=${TOKEN.2#value}", "ID=${TOKEN.2#id}")
	s.expect([]any{s.moved("URL"), s.moved("DSN"), s.moved("TOKEN"), s.moved("TOKEN.2")},
		"=[map[value:p@ss] map[value:a b] map[other:kept] map[id:first value:"+firstKey+"1]]")
	s.expect(s.Op(engine.Read, dev+"/variables/URL", ""), "status:leaked", "rotator:database", "state:read")
}

func TestScheduleRejectsMistakes(t *testing.T) {
	s := newService(t)
	s.setText("URL", shopURL)
	s.setText("SESSION", firstKey)
	s.setText("UNCLEAR", strings.Replace(shopURL, "%40", "@", 1))
	s.Write("sys/rotation/policies/all", `{"path": "secret/web/*", "max_age": "9d"}`)
	basis := s.Write(rotations+"URL/schedule", `{"dry_run": true}`)["basis"].(string)
	s.setText("URL", strings.Replace(shopURL, "db.", "other.", 1))
	for _, c := range [][3]string{
		{"URL", `{"basis": "` + basis + `"}`, "changed since the preview"},
		{"URL", `{"every": "30d"}`, "no such identity"},
		{"URL", `{"every": 30}`, "between 15m"},
		{"URL", `{"worker": "other/rotator"}`, "--on web/"},
		{"URL", `{"rotator": "random"}`, "contains a password"},
		{"URL", `{"arguments": {"hots": "db"}}`, "no argument hots"},
		{"UNCLEAR", `{}`, "percent-encode"},
		{"SESSION", `{}`, "--with random"},
		{"SESSION", `{"rotator": "../script"}`, "without its directory"},
		{"SESSION", `{"rotator": "random", "every": "1d", "at": "often"}`, "schedule"},
		{"SESSION", `{"rotator": "random", "previous_variable": "SESSION"}`, "another field"},
		{"PORT", `{"rotator": "random"}`, "16 to"},
		{"NONE", `{}`, "has no variable"},
	} {
		s.Rejects(engine.Write, rotations+c[0]+"/schedule", c[1], c[2])
	}
	for i, capabilities := range []string{`"read"`, `"create", "update"`} {
		token := s.with(fmt.Sprint("partial", i), `path "sys/apps/*" { capabilities = ["create", "update"] }
			path "secret/*" { capabilities = [`+capabilities+`] }`)
		_, err := s.As(token, engine.Write, rotations+"SESSION/schedule", `{"rotator": "random"}`)
		s.expect(err, "permission denied")
	}
	s.expect(s.referenceTexts(), "[]")
	s.expect(s.Write(rotations+"SESSION/schedule", `{"rotator": "random", "every": "30d"}`), "shortens the period to 9d")
}

func TestScheduledVariableStaysAttached(t *testing.T) {
	s := newService(t)
	s.setText("URL", shopURL)
	s.Write(prod, `{"set": [{"name": "URL", "value": "other"}]}`)
	s.Write(rotations+"URL/schedule", inPlace)
	for _, change := range []string{`{"set": [{"name": "URL"}]}`, `{"unset": "URL"}`, `{"from": "prod", "promote": "URL"}`, `{"restore": "URL"}`} {
		s.Rejects(engine.Write, dev, change, "URL --service web/orders --env dev --stop")
	}
	s.Rejects(engine.Write, "sys/move", `{"from": "secret/web/orders/dev/URL", "to": "secret/elsewhere"}`, "URL --service web/orders --env dev --stop")
	s.expect(s.Write(dev, `{"rollback": 1}`), "URL keeps its reference")
	s.Op(engine.Delete, rotations+"URL", "")
	s.expect(s.Write(dev, `{"rollback": 2}`), "URL keeps its reference")
	s.expect(s.Write(dev, `{"restore": "URL"}`), "may reject the restored value")
	s.Write(rotations+"URL/schedule", inPlace)
	s.expect(s.Op(engine.Delete, "sys/apps/web/orders/dev", ""), "rotation schedule")
	s.expect(s.RotationState("web/orders/dev/URL.2"), "notes:[no-policy]", "!rotator:database")
}

func TestRandomSchedule(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := service{scenario.New(t).Unseal()}
		s.Write("sys/services/web/orders", `{}`)
		s.setText("SESSION", firstKey)
		last := firstKey
		after := func(days time.Duration, rotates bool) {
			t.Helper()
			s.Advance(days * 24 * time.Hour)
			s.RunJobsFor(2 * time.Minute) // ends the grace period
			defer s.RunJobs("rotation-policies", "rotation-steps")()
			<-time.After(time.Minute)
			now := s.moved("SESSION")
			if (now["value"] != last) != rotates || rotates && now["previous"] != last {
				t.Fatalf("%s became %v: %v", last, now, s.Op(engine.Read, rotations+"SESSION", ""))
			}
			last = now["value"]
		}
		program := func() *scenario.Stage {
			return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app.web.orders.dev"}}).Token)
		}
		program().ConfirmAs("aaaaaaaaaaaaaaaa", "web/orders/dev/config", 1)
		s.Write(rotations+"SESSION/schedule", `{"rotator": "random", "every": "30d", "previous_variable": "OLD"}`)
		s.Write(rotations+"SESSION", "{}")
		after(0, true)
		program().ConfirmAs("bbbbbbbbbbbbbbbb", "web/orders/dev/SESSION", 2)
		after(0, false)
		s.expect(s.Op(engine.Read, rotations+"SESSION", ""), "step:grace", "instance aaaaaaaaaaaaaaaa")
		after(29, false)
		after(2, true)
		s.expect(s.Op(engine.Read, dev+"/variables/OLD", ""), "notes:[rotating]", "!overdue")
		s.Write(rotations+"SESSION/control", `{"action": "finish"}`)
		s.Write(rotations+"SESSION/control", `{"action": "pause"}`)
		after(31, false)
		s.Write(rotations+"SESSION/control", `{"action": "resume"}`)
		after(0, true)
		s.Write("sys/rotation/policies/all", `{"path": "secret/web/*", "max_age": "9d"}`)
		after(10, true)
		s.Write(rotations+"SESSION", `{"compromised": true}`)
		s.RunJobsFor(time.Minute)
		s.expect(s.moved("SESSION"), "value:*", "!"+last)
		s.expect(s.Op(engine.Read, dev, ""), "name:SESSION", "!leaked")
		last = s.moved("SESSION")["value"]
		s.Op(engine.Delete, rotations+"SESSION", "")
		after(31, false)
	})
}

// A random value replaced a leaked key of a vendor, which cleared its mark and revoked nothing.
func TestRandomRejectsTheKeysOfIssuers(t *testing.T) {
	s := newService(t)
	for _, prefix := range []string{"sk_live_", "rk_test_", "whsec_", "ghp_", "github_pat_", "glpat-", "xoxb-", "SG.", "AIza", "sk-proj-", "npm_", "eyJh.eyJz."} {
		s.setText("VENDOR", prefix+firstKey)
		s.Rejects(engine.Write, rotations+"VENDOR/schedule", `{"rotator": "random"}`, "another system issues")
	}
	s.expect(s.referenceTexts(), "[]")

	s.setText("SESSION", firstKey)
	s.Write(rotations+"SESSION/schedule", `{"rotator": "random", "every": "30d"}`)
	s.Write("secret/data/web/orders/dev/SESSION", `{"data": {"value": %q}}`, "sk_live_"+firstKey)
	s.Write("sys/rotation/rotate/secret/web/orders/dev/SESSION", "{}")
	awaitState(s.Stage, "web/orders/dev/SESSION", "failure", "another system issues")
	s.expect(s.moved("SESSION"), "value:sk_live_"+firstKey)
}

// "env rotate --every" saved a schedule that took the service down in each period.
func TestARotationSavesNoSettings(t *testing.T) {
	s := newOverlap(t, "URL=postgres://shop:PW@db/shop")
	rejectsSettings := func() {
		for _, setting := range []string{
			`"every": "30d"`, `"at": "0 3 * * SUN"`, `"rotator": "database"`, `"arguments": {"host": "other"}`, `"worker": "web/orders"`,
			`"identity": "default"`, `"id_variable": "PORT"`, `"previous_variable": "OLD"`, `"follow": ["PORT"]`, `"unrelated": ["PORT"]`,
		} {
			s.Rejects(engine.Write, rotations+"URL", "{"+setting+"}", "takes no settings")
		}
	}
	rejectsSettings()
	for _, input := range []string{`{}`, `{"here": true}`, `{"compromised": true}`} {
		s.Rejects(engine.Write, rotations+"URL", input, "has no schedule")
	}
	s.expect(s.referenceTexts(), "[]")
	s.Write(rotations+"URL/schedule", `{}`)
	rejectsSettings()
	s.Op(engine.Delete, rotations+"URL", "")
	s.Rejects(engine.Write, rotations+"URL", `{}`, "has no schedule")
}

func TestAScheduleWithoutAWorkerRotatesOnlyHere(t *testing.T) {
	s := newService(t)
	s.setText("URL", shopURL)
	s.Write(rotations+"URL/schedule", `{}`)
	s.Rejects(engine.Write, rotations+"URL", `{}`, "add --here")
	s.expect(s.Write(rotations+"URL", `{"here": true}`), "step:create")
}

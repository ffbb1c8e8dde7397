package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// newOverlap returns a service that has variables, in which PW stands for one password.
func newOverlap(t *testing.T, variables ...string) service {
	s := newService(t)
	s.Write("sys/apps/web/orders/dev", `{"identity": "cert"}`)
	s.setAll(variables)
	return s
}

func (s service) setAll(variables []string) {
	for _, v := range variables {
		name, text, _ := strings.Cut(v, "=")
		s.setText(name, strings.ReplaceAll(text, "PW", firstKey))
	}
}

func TestSavingLinksEachVariableOfTheAccount(t *testing.T) {
	for name, c := range map[string]struct {
		variables []string
		decisions string
		want      []string
	}{
		"URLs": {
			[]string{"URL=postgres://shop:PW@pool:6432/shop", "DIRECT=postgresql://shop:PW@shop/shop?x=shop", "OTHER=postgres://other:PW@shop/shop", "CACHE=redis://shop:PW@cache"},
			`, "unrelated": ["OTHER", "CACHE"]`,
			[]string{
				"URL=postgres://${URL#id|url}:${URL#value|url}@pool:6432/shop", "DIRECT=postgresql://${URL#id|url}:${URL#value|url}@shop/shop?x=shop", "!OTHER=", "!CACHE=",
				"shop and shop_b take turns at pool:6432/shop (URL) and shop:5432/shop (DIRECT)", "Follows the rotation: DIRECT, URL.", "Unrelated, and unchanged: CACHE, OTHER.", "!has the same value",
			},
		},
		"other forms": {
			[]string{"URL=host=shop dbname=shop user=shop pass" + "word=PW", "JDBC=jdbc:postgresql://a:5433,b:5433/shop?user=shop&pass" + "word=PW"},
			"",
			[]string{"dbname=shop user=${URL#id} password=${URL#value}", "?user=${URL#id|url}&", "a:5433/shop (JDBC) and b:5433/shop (JDBC)"},
		},
		"siblings": {
			[]string{"URL=postgres://shop:PW@db/shop", "DB_PASSWORD=PW", "DB_USERNAME=shop", "DB_HOST=db", "DB_READ_HOST=replica", "DB_NAME=shop", "REDIS_PASSWORD=PW", "REDIS_USER=shop"},
			`, "follow": ["DB_PASSWORD"], "unrelated": ["REDIS_PASSWORD", "REDIS_USER"]`,
			[]string{"DB_PASSWORD=${URL#value}", "DB_USERNAME=${URL#id}", "!DB_NAME=", "!REDIS_PASSWORD=", "!REDIS_USER=", "replica:5432/shop (DB_PASSWORD)"},
		},
		"assembled": {
			[]string{"SECRET=PW", "NAME=shop", "HOST=db", "URL=postgres://${NAME}:${SECRET|url}@${HOST}/shop"},
			`, "follow": ["NAME"]`,
			[]string{"URL=postgres://${SECRET#id|url}:${SECRET#value|url}@${HOST}/shop", "Not verified: where programs use SECRET"},
		},
		"golang-migrate": {
			[]string{"URL=shop:PW@tcp(db:3306)/shop", "MIGRATE=mysql://shop:PW@tcp(db:3306)/shop", "SHORT=shop:PW@(replica)/shop"},
			"",
			[]string{"MIGRATE=mysql://shop:${URL#value|url}@tcp(db:3306)/shop", "SHORT=shop:${URL#value}@(replica)", "at db:3306/shop (MIGRATE, URL) and replica:3306/shop (SHORT)."},
		},
		"MariaDB": {
			[]string{"URL=mysql://shop:PW@db/shop?ssl_verify_identity=true", "GO=shop:PW@tcp(replica:3306)/shop"},
			"",
			[]string{"URL=mysql://shop:${URL#value|url}@db", "GO=shop:${URL#value}@tcp", "shop keeps two passwords", `tls="verify-full"`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newOverlap(t, c.variables...)
			preview := s.Write(rotations+"URL/schedule", `{"every": "30d", "dry_run": true%s}`, c.decisions)
			saved := s.Write(rotations+"URL/schedule", `{"every": "30d", "basis": %q%s}`, preview["basis"], c.decisions)
			s.expect([]any{s.referenceTexts(), preview["preview"]}, c.want...)
			s.expect(saved, "rotator:database/overlap", "rotation_id:", "!"+firstKey)
			before := s.referenceTexts()
			s.expect(s.Write(rotations+"URL/schedule", `{"every": "60d"}`), "rotation_id:", "version:1")
			s.expect(s.referenceTexts(), fmt.Sprint(before))
		})
	}
}

func TestSavingRejectsWhatWouldBreak(t *testing.T) {
	s := newOverlap(t, "NO_DATABASE=postgres://shop:PW@db", "BARE=bare-password", "LOGIN=store", "LONG=postgres://"+strings.Repeat("x", 62)+":2@db/shop")
	const account = `"arguments": {"kind": "postgresql", "host": "db", "user": "store", "database": "shop"}`
	for _, c := range [][3]string{
		{"NO_DATABASE", ``, "names no database"},
		{"BARE", `, ` + account, "LOGIN has the account's username"},
		{"BARE", `, "unrelated": ["LOGIN"], ` + account, "not the username"},
		{"BARE", `, "id_variable": "LOGIN", ` + strings.Replace(account, `"shop"`, `""`, 1), "add database=NAME"},
		{"BARE", `, "id_variable": "PORT", ` + account, "no variable with the username"},
		{"LONG", ``, "second_user=NAME"},
	} {
		s.Rejects(engine.Write, rotations+c[0]+"/schedule", `{"every": "30d"`+c[1]+`}`, c[2])
	}
	s.expect(s.referenceTexts(), "[]")
	s.Write(rotations+"BARE/schedule", `{"id_variable": "LOGIN", `+account+`}`)
	s.expect(s.referenceTexts(), "LOGIN=${BARE#id}")
}

func TestAValueThatIsDueIsNotRotatedBySaving(t *testing.T) {
	s := newOverlap(t, "URL=postgres://shop:PW@db/shop")
	s.Advance(72 * time.Hour)
	saved := s.Must(engine.Write, rotations+"URL/schedule", &conclavev1.WriteScheduleRequest{EverySeconds: 86400}).(*conclavev1.ScheduleStatus)
	s.expect(saved.Preview, "already due")
	if saved.State.Planned.AsTime().Before(s.Node.Now().Add(30 * time.Minute)) {
		t.Errorf("the first rotation is planned for %v", saved.State.Planned)
	}
}

func TestEditsKeepTheReferencesOfASchedule(t *testing.T) {
	s := newOverlap(t, "URL=postgres://shop:PW@db/shop", "DIRECT=postgres://shop:PW@db/shop?x=1")
	s.Write(rotations+"URL/schedule", `{"every": "30d"}`)
	const edit, login = `{"set": [{"name": "URL", "reference": true, "value": %q}]}`, "postgres://${secret/web/orders/dev/URL#id|url}:${secret/web/orders/dev/URL#value|url}@"
	s.expect(s.Write(dev, edit, login+"db/shop?sslmode=require"), "notes:[]")
	s.Rejects(engine.Write, dev, fmt.Sprintf(edit, "postgres://shop:${secret/web/orders/dev/URL#value|url}@db/shop"), "keep ${secret/web/orders/dev/URL#id}")
	s.Write(dev, `{"unset": "DIRECT"}`)
	s.expect(s.Write(dev, edit, login+"new/shop"), "URL is not rotated from now on", "new:5432")
	s.expect(s.Op(engine.Read, dev, ""), "status:rotation-postponed")
	s.expect(s.Write(rotations+"URL", `{"dry_run": true}`), "take turns at db:5432", "No rotation can begin")
	s.expect(s.Write(rotations+"URL/schedule", `{}`), "take turns at new:5432", "db:5432/shop is no longer rotated")
	s.expect(s.Op(engine.Read, dev, ""), "name:URL", "!rotation-postponed")
}

func TestASharedSetOfVariablesGetsASchedule(t *testing.T) {
	s := newOverlap(t)
	s.Must(engine.Write, "secret/data/web/shared/dev/db", &conclavev1.PutRequest{
		Value:    &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: fmt.Appendf(nil, `{"password":%q,"pool":5}`, firstKey)}},
		Metadata: &conclavev1.Metadata{Class: conclavev1.Class_CLASS_VARIABLES.Enum()},
	})
	s.setText("URL", "postgres://shop:${secret/web/shared/dev/db#password|url}@db/shop")
	s.Write(rotations+"URL/schedule", `{}`)
	s.expect(s.referenceTexts(), "${secret/web/shared/dev/db#username|url}:")
	stored := s.Must(engine.Read, "secret/data/web/shared/dev/db", new(conclavev1.GetRequest)).(*conclavev1.GetResponse)
	s.expect(string(stored.Value.GetObject()), `"pool":5`, `"username":"shop"`)
	s.expect(s.Write(rotations+"URL", `{}`), "step:create")
}

func TestAScheduleHasOnePause(t *testing.T) {
	s := newOverlap(t, "SESSION=PW")
	const pause, control = "sys/rotation/pause/secret/web/orders/dev/SESSION", rotations + "SESSION/control"
	s.Write(rotations+"SESSION/schedule", `{"rotator": "random", "every": "30d"}`)
	developer := s.By(s.with("developer", `path "secret/*" { capabilities = ["read", "update"] }`))
	hasNotes := func(want string) { s.expect(s.Op(engine.Read, rotations+"SESSION", "")["state"], "notes:"+want) }
	developer.Write(pause, `{"paused": true, "reason": "freeze"}`)
	hasNotes("[paused]")
	s.Write(control, `{"action": "resume"}`)
	hasNotes("[]")

	s.Write(control, `{"action": "pause"}`)
	developer.Rejects(engine.Write, pause, `{"paused": false}`, "an admin has paused")
	developer.Write(pause, `{"paused": true, "until": %q}`, s.Node.Now().Add(time.Minute).Format(time.RFC3339))
	s.Advance(10 * time.Minute)
	hasNotes("[paused]")
	s.Write(pause, `{"paused": false}`)
	hasNotes("[]")

	s.Write("sys/rotation/policies/all", `{"path": "secret/web/*", "max_age": "90d", "paused": true}`)
	s.Rejects(engine.Write, control, `{"action": "resume"}`, "paused its rotation policy")
}

const setSchedule = "sys/apps/web/common/dev/rotations/DB_PASSWORD/schedule"

const setSettings = `{"every": "30d", "worker": "web/orders", "identity": "worker"}`

// newAccountInSet has a PostgreSQL account in a set, and a service that includes it.
func newAccountInSet(t *testing.T) service {
	s := newServiceWithSets(t)
	s.Write("sys/apps/web/orders/dev/identities/worker", `{"identity": "cert"}`)
	for name, value := range map[string]string{"DB_HOST": "db", "DB_PORT": "5432", "DB_NAME": "shop", "DB_USER": "app", "DB_PASSWORD": firstKey} {
		s.Write(commonSet, `{"set": [{"name": %q, "value": %q}]}`, name, value)
	}
	s.Write(dev, `{"include": "web/common", "grant": true}`)
	return s
}

func newScheduledSet(t *testing.T) service {
	s := newAccountInSet(t)
	s.Write(setSchedule, setSettings)
	return s
}

// The service would log in as the second account, with the password of its own first account.
func TestAnotherPasswordWithTheAlternatingUsernameIsRejected(t *testing.T) {
	for name, text := range map[string]string{"DB_PASSWORD": "its-own", "STATS_URL": "postgres://${DB_USER}:${KEY|url}@stats/shop"} {
		t.Run(name, func(t *testing.T) {
			s := newAccountInSet(t)
			s.setText(name, text)
			s.Rejects(engine.Write, setSchedule, setSettings, name+" of web/orders combines the username")
			s.Write(dev, `{"set": [{"name": "DB_USER", "value": "app"}, {"name": "DB_PASSWORD", "value": "its-own"}]}`)
			s.Write(setSchedule, setSettings)
			s.expect(s.Op(engine.Read, commonSet, ""), "scheduled:true", "!rotation-postponed")
		})
	}
}

func TestARemovedWorkerShowsBeforeTheNextRotation(t *testing.T) {
	s := newScheduledSet(t)
	s.Op(engine.Delete, "sys/apps/web/orders/dev/identities/worker", "")
	s.expect(s.Op(engine.Read, commonSet, ""), "status:rotation-postponed", "its worker in web/orders/dev was removed")
}

// Only the edits of the set itself were checked against its schedules.
func TestAServiceCannotBreakTheScheduleOfItsSet(t *testing.T) {
	s := newScheduledSet(t)
	for _, name := range []string{"DB_USER", "DB_PASSWORD"} {
		s.Rejects(engine.Write, dev, `{"set": [{"name": "`+name+`", "value": "former"}]}`, "override both")
		s.expect(s.Write(dev, `{"keep_references": true, "set": [{"name": %q, "value": "former"}]}`, name), "skipped "+name)
	}
	s.expect(s.Op(engine.Read, commonSet, ""), "scheduled:true", "!rotation-postponed")
	s.expect(s.Write(dev, `{"set": [{"name": "DB_HOST", "value": "other"}]}`), "DB_PASSWORD is not rotated from now on")
	s.Rejects(engine.Write, dev, `{"unset": "web/common"}`, "--on SERVICE")
	s.Op(engine.Delete, setSchedule, "")
	s.Write(dev, `{"unset": "web/common"}`)
}

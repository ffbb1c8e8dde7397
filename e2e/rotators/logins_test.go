//go:build accept && linux

package rotators

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/rotator"
)

// The ways in which a second service gets the account.
const (
	notShared   = "alone"
	byCopy      = "copy"
	byReference = "reference"
	bySharedSet = "set"
)

// Saving rejects a generated environment only if a PostgreSQL login names no database. In any
// other, psql and mysql open the same databases with each version of two rotations.
func TestLoginsOfCommonLayoutsSurviveRotations(t *testing.T) {
	t.Parallel()
	random, cluster := mathrand.New(mathrand.NewPCG(testsize.Seed(t), 0)), clienttest.New(t)
	servers := map[string]*dbtest.Server{"postgresql": dbtest.PostgreSQL(t), "mysql": dbtest.MariaDB(t)}
	var running sync.WaitGroup
	var setup sync.Mutex
	slots, count := make(chan struct{}, 6), 0
	start := func(l layout, scheme string, omitsDatabase bool) {
		count++
		x := &trial{
			environment: generateEnvironment(random, l, scheme, omitsDatabase), cluster: cluster, db: servers[scheme], setup: &setup,
			team: fmt.Sprint("shop", count), sharing: []string{notShared, byCopy, byReference, bySharedSet}[random.IntN(4)],
			// Without a name, a login works only if the database is named after the user.
			isNamedAfterUser: omitsDatabase || random.IntN(4) > 0,
		}
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(strings.Join([]string{x.team, l.name, scheme, x.sharing}, "-"), x.run)
		})
	}
	for range testsize.Rounds(6, 1) {
		for _, l := range layouts {
			start(l, "postgresql", true)
			start(l, "postgresql", false)
			if strings.Contains(l.schemes, "mysql") {
				start(l, "mysql", random.IntN(4) == 0)
			}
		}
	}
	running.Wait()
}

// trial is one generated environment, with a team and an account of the same name.
type trial struct {
	*environment
	t       *testing.T
	cluster *client.Client
	db      *dbtest.Server
	// setup serializes the SQL of administrators.
	setup            *sync.Mutex
	team, sharing    string
	isNamedAfterUser bool
	password         string
	parts            *strings.Replacer
	// home has the schedule, and services run programs.
	home     string
	services []string
}

func (x *trial) run(t *testing.T) {
	x.t = t
	t.Logf("%q", x.values)
	x.createAccount()
	x.createServices()
	before, opened := x.variables(), x.logInEverywhere()
	err := x.save()
	if x.lacksDatabase && x.scheme == "postgresql" {
		if !errors.Is(err, client.ErrPrecondition) || !strings.Contains(err.Error(), "names no database") {
			t.Fatalf("a login without a database was not rejected: %v", err)
		}
		if !maps.Equal(x.variables(), before) {
			t.Error("a rejected schedule has changed the variables")
		}
		return
	}
	x.must(err)
	script, err := x.app().ScheduleSQL(t.Context(), x.scheduled)
	x.must(err)
	x.setup.Lock()
	err = x.db.Script(script)
	x.setup.Unlock()
	x.must(err)

	sawSecondAccount := false
	for range 2 {
		x.rotate(func() {
			if now := x.logInEverywhere(); now != opened {
				t.Fatalf("the logins opened %q, and now %q", opened, now)
			}
			for key, value := range x.variables() {
				_, name, _ := strings.Cut(key, ":")
				sawSecondAccount = sawSecondAccount || strings.Contains(value, x.team+"_b")
				if x.unrelated[name] && value != before[key] {
					t.Errorf("the unrelated variable %s has changed", key)
				}
			}
		})
	}
	if _, err := x.db.Query(x.team, x.password, "SELECT 1"); !passwordError.MatchString(fmt.Sprint(err)) {
		t.Errorf("the first password was not revoked: %v", err)
	}
	if sawSecondAccount != (x.scheme == "postgresql") {
		t.Errorf("logins were tested with the second account: %t", sawSecondAccount)
	}
}

func (x *trial) must(err error) {
	x.t.Helper()
	if err != nil {
		x.t.Fatal(err)
	}
}

func (x *trial) write(path string, input map[string]any) {
	x.t.Helper()
	_, err := x.cluster.Call(x.t.Context(), "write", path, input)
	x.must(err)
}

func (x *trial) app() *client.App { return x.cluster.App(x.home + "/dev") }

func (x *trial) createAccount() {
	database := x.team
	if !x.isNamedAfterUser {
		database += "_db"
	}
	x.password = rand.Text()
	x.parts = strings.NewReplacer("{user}", x.team, "{password}", x.password, "{host}", x.db.Host, "{port}", fmt.Sprint(x.db.Port), "{database}", database)
	statements := map[string]string{
		"postgresql": "CREATE ROLE {user} LOGIN PASSWORD '{password}'; CREATE DATABASE {database} OWNER {user}",
		"mysql":      "CREATE USER {user} IDENTIFIED BY '{password}'; CREATE DATABASE {database}; GRANT ALL ON {database}.* TO {user}",
	}[x.scheme]
	x.setup.Lock()
	defer x.setup.Unlock()
	x.db.Exec(strings.Split(x.parts.Replace(statements), "; ")...)
}

func (x *trial) createServices() {
	x.home, x.services = x.team+"/web", []string{x.team + "/web", x.team + "/jobs"}
	values := maps.Clone(x.values)
	switch x.sharing {
	case notShared:
		x.services = x.services[:1]
	case byReference:
		secret := x.team + "/database/dev/login"
		_, err := x.cluster.KV("secret").Put(x.t.Context(), secret, client.Object(map[string]string{"password": x.password}), client.SetOwner(x.team), client.SetEnvironment("dev"))
		x.must(err)
		for name, value := range values {
			if !x.unrelated[name] {
				values[name] = strings.ReplaceAll(value, "{password}", "${secret/"+secret+"#password}")
			}
		}
	case bySharedSet: // it has the scheduled variable, and those with its prefix
		x.home = x.team + "/common"
		shared, prefix := maps.Clone(values), x.scheduled[:max(2, strings.LastIndexByte(x.scheduled, '_'))]
		maps.DeleteFunc(shared, func(name, _ string) bool { return !strings.HasPrefix(name, prefix) || strings.Contains(name, "_READ_") })
		maps.DeleteFunc(values, func(name, _ string) bool { _, isShared := shared[name]; return isShared })
		x.createService(x.home, shared)
	}
	for _, service := range x.services {
		x.createService(service, values)
		if x.sharing == bySharedSet {
			x.write("sys/variables/"+service+"/dev", map[string]any{"include": []string{x.home}, "grant": true})
		}
	}
}

func (x *trial) createService(service string, values map[string]string) {
	x.write("sys/services/"+service, map[string]any{"environments": []string{"dev"}, "shared": !slices.Contains(x.services, service)})
	assignments := []map[string]any{{"name": "LOG_LEVEL", "value": "info"}}
	for name, value := range values {
		assignments = append(assignments, map[string]any{"name": name, "value": x.parts.Replace(value), "reference": strings.Contains(value, "${")})
	}
	x.write("sys/variables/"+service+"/dev", map[string]any{"set": assignments, "grant": true})
}

func (x *trial) variablesOf(service string) map[string]string {
	config, err := x.cluster.KV("secret").Get(x.t.Context(), service+"/dev/config")
	x.must(err)
	values, err := x.cluster.Resolve(x.t.Context(), config)
	x.must(err)
	return values
}

// variables returns those of all programs, by SERVICE:NAME.
func (x *trial) variables() map[string]string {
	all := map[string]string{}
	for _, service := range x.services {
		for name, value := range x.variablesOf(service) {
			all[service+":"+name] = value
		}
	}
	return all
}

// logInEverywhere returns the databases that the logins of all programs open.
func (x *trial) logInEverywhere() (opened string) {
	for _, service := range x.services {
		script := clientFunctions + "set -e\n" + x.parts.Replace(strings.Join(x.logins, "\n"))
		program := exec.CommandContext(x.t.Context(), "bash", "-c", script)
		program.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}
		for name, value := range x.variablesOf(service) {
			program.Env = append(program.Env, name+"="+value)
		}
		out, err := program.CombinedOutput()
		if err != nil {
			x.t.Fatalf("a login of %s fails: %v\n%s", service, err, out)
		}
		opened += string(out)
	}
	return opened
}

var advisedVariable = regexp.MustCompile(`--follow (\S+:\w+)`)

// save answers the questions truthfully, and follows the advice for a variable. It volunteers only
// a copy, whose service does not refer to the secret.
func (x *trial) save() error {
	in := new(conclavev1.WriteScheduleRequest)
	if x.sharing == byCopy {
		for name, value := range x.values {
			if strings.Contains(value, "{password}") && !x.unrelated[name] {
				in.Follow = append(in.Follow, x.services[1]+":"+name)
			}
		}
	}
	for {
		in.DryRun = true
		preview, err := x.app().SaveSchedule(x.t.Context(), x.scheduled, in)
		if advice := advisedVariable.FindStringSubmatch(fmt.Sprint(err)); advice != nil && !slices.Contains(in.Follow, advice[1]) {
			in.Follow = append(in.Follow, advice[1])
			continue
		}
		in.DryRun = false
		_, err = x.app().SaveSchedule(x.t.Context(), x.scheduled, in)
		if len(preview.GetUndecided()) == 0 {
			return err
		}
		key := preview.Undecided[0]
		if err == nil || slices.Contains(in.Follow, key) || slices.Contains(in.Unrelated, key) {
			x.t.Fatalf("%s is undecided after %v: %v", key, in, err)
		}
		if _, name, _ := strings.Cut(key, ":"); x.unrelated[name] || x.values[name] == "{database}" {
			in.Unrelated = append(in.Unrelated, key)
		} else {
			in.Follow = append(in.Follow, key)
		}
	}
}

// rotate takes the steps of a rotation and of its way back. It calls verify after each revocation,
// when only the current version works.
func (x *trial) rotate(verify func()) {
	ctx := x.t.Context()
	status, err := x.app().Rotate(ctx, x.scheduled, &conclavev1.WriteScheduleRequest{Here: true})
	x.must(err)
	worker := rotator.Worker{Cluster: x.cluster, App: x.home + "/dev", Secret: status.State.Path, Log: func(string, ...any) {}}
	first, proven := status.Version, status.State.Proof.GetVersion()
	testwait.Within(x.t, 3*time.Minute, func() error {
		x.must(worker.Advance(ctx, worker.Secret))
		status, err := x.app().Schedule(ctx, x.scheduled)
		x.must(err)
		state := status.State
		if state.Proof.GetVersion() > proven {
			proven = state.Proof.Version
			verify()
		}
		switch {
		case state.Failure != "":
			x.t.Fatal(state.Failure)
		case state.Step == "grace":
			_, _ = x.cluster.Call(ctx, "write", "sys/apps/"+worker.App+"/rotations/"+x.scheduled+"/control", map[string]any{"action": "finish"}) // it may have ended
		case state.Step == "" && state.ReturningTo == nil && proven >= first:
			return nil
		}
		return fmt.Errorf("the rotation has not ended: %v", state)
	})
}

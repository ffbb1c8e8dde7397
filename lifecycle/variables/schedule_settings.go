package variables

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/lifecycle/app"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

const maxArguments, maxArgument, minPeriodSeconds = 32, 4096, 15 * 60

var (
	plainName         = lazyregexp.New(`^\w[\w.-]{0,63}$`)
	databaseArguments = strings.Fields("kind host port socket database user tls machine")
)

// merge applies a request to the saved settings. A saved account is never derived again, because
// developers can edit what it came from.
func (p *schedulePlan) merge(in *conclavev1.WriteScheduleRequest) error {
	s := p.settings
	if s.Rotator == "" || in.Rotator != "" && in.Rotator != s.Rotator {
		s.Rotator, s.Arguments, s.Worker, s.Identity = cmp.Or(in.Rotator, rotation.Database), nil, "", ""
	}
	if s.Arguments == nil {
		if s.Arguments = map[string]string{}; s.Rotator == rotation.Database {
			s.Arguments = p.accountArguments()
		}
	}
	maps.Copy(s.Arguments, in.Arguments)
	maps.DeleteFunc(s.Arguments, func(_, text string) bool { return text == "" })
	s.App, s.Name, s.EverySeconds, s.At = cmp.Or(s.App, p.home.app), cmp.Or(s.Name, p.variable.Name), cmp.Or(in.EverySeconds, s.EverySeconds), cmp.Or(in.At, s.At)
	database, random := s.Rotator == rotation.Database, s.Rotator == rotation.Random
	for name, text := range s.Arguments {
		if !plainName.MatchString(name) || engine.CheckLine("", text, maxArgument) != nil || len(s.Arguments) > maxArguments {
			return invalid("a rotator takes at most %d arguments, each a name and one line of at most %d bytes", maxArguments, maxArgument)
		} else if database && !slices.Contains(databaseArguments, name) {
			return invalid("the database rotator has no argument %s; it takes %s. To use a script, add --with", name, strings.Join(databaseArguments, ", "))
		}
	}
	switch {
	case !plainName.MatchString(s.Rotator):
		return invalid("the rotator must be database, random or the name of a script, without its directory")
	case s.EverySeconds > engine.Century, s.EverySeconds < minPeriodSeconds && (s.EverySeconds != 0 || s.At != ""):
		return invalid("--every must be between 15m and 100 years, such as 30d")
	case database && (!codec.Account{Kind: s.Arguments["kind"]}.IsDatabase() || s.Arguments["user"] == "" || strings.Contains(s.Arguments["host"], ",")):
		return invalid("%s names no account on one PostgreSQL, MySQL or MariaDB host; add kind=postgresql (or mysql) host=HOST user=USER, or choose --with SCRIPT or --with random", s.Name)
	case random && (in.Here || in.Worker+in.Identity != "" || len(s.Arguments) > 0):
		return invalid("random runs in the cluster, and takes no worker or arguments")
	case !random && in.PreviousVariable+s.PreviousField != "", (random || database) && in.IdVariable+s.IdField != "":
		return invalid("--previous applies only to random, and --id only to scripts")
	}
	return nil
}

func (x credential) accountArguments() map[string]string {
	a, _ := codec.AccountIn(x.variable.Value)
	all := map[string]string{"kind": a.Kind, "host": a.Host, "port": a.Port, "socket": a.Socket, "database": a.Database, "user": a.User, "tls": a.TLS}
	if strings.HasPrefix(x.account, "{") {
		_ = json.Unmarshal([]byte(x.account), &all) // merge names what is missing
	}
	return all
}

// chooseWorker never selects the identity of a CI job by default.
func (r *request) chooseWorker(p *schedulePlan, in *conclavev1.WriteScheduleRequest) error {
	s, optional := p.settings, in.Here && p.settings.EverySeconds == 0 && in.Worker+in.Identity == ""
	id, wanted := s.Worker, in.Identity
	if in.Worker != "" {
		id = in.Worker + "/" + path.Base(p.home.app)
	} else if id == "" && s.Rotator == rotation.Database {
		id = p.home.app
	}
	switch p.attended = p.adopted && optional; {
	case s.Rotator == rotation.Random, optional && (id == "" || p.adopted):
		return nil
	case !plainPath.MatchString(id) || path.Dir(path.Dir(id)) != r.call.Param("owner"):
		return invalid("name the service that runs 'conclave rotation serve' with --on %s/SERVICE, or rotate once with --here", r.call.Param("owner"))
	case !r.may(policy.Update, "sys/apps/"+id):
		return fault.New(fault.Denied, "permission denied: naming a worker requires update on sys/apps/%s", id)
	case id == s.Worker:
		wanted = cmp.Or(wanted, s.Identity, "default")
	case p.adopted && id == p.home.app:
		wanted = cmp.Or(wanted, "adopted")
	}
	record, err := state.Read(r.tx, app.Prefix+id, new(peerv1.AppRecord))
	if err != nil {
		return err
	}
	found := slices.DeleteFunc(append([]*peerv1.AppRecord{record}, record.Further...), func(x *peerv1.AppRecord) bool {
		kind := x.App.GetIdentity()
		return kind == "" || cmp.Or(x.App.IdentityId, "default") != wanted && (wanted != "" || kind == "github" || kind == "gitlab")
	})
	switch {
	case len(found) == 1, len(found) > 1 && found[0] == record:
		s.Worker, s.Identity = id, found[0].App.IdentityId
	case !optional && !(in.Here && id == s.Worker && in.Identity == ""): // an incident can have removed it
		return fault.New(fault.Precondition, "%s has no such identity, or no single one outside CI, to take the steps; name one with --identity, add one with 'conclave app create', or rotate once with --here", id)
	}
	return nil
}

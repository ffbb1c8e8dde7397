//go:build accept && linux

package rotators

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/issuers"
	"github.com/conclave-secrets/conclave/internal/sshkey"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/rotator"
	"github.com/conclave-secrets/conclave/rotator/script"
)

// recipe is an issuer's script, run without a cluster.
type recipe struct {
	*testing.T
	*script.Script
	issuer  *issuers.Issuer
	request rotator.Request
}

func pairsOf(list []string) map[string]string {
	pairs := map[string]string{}
	for _, pair := range list {
		name, value, _ := strings.Cut(pair, "=")
		pairs[name] = value
	}
	return pairs
}

func openRecipe(t *testing.T, i *issuers.Issuer) *recipe {
	r := &recipe{T: t, issuer: i, request: rotator.Request{
		Rotation: "test", Arguments: pairsOf(i.Arguments), Environment: pairsOf(i.Environment),
		Current: rotator.Credential{Value: i.Value, ID: i.ID}, Proposed: rotator.Credential{Value: "proposed", ID: i.ID},
	}}
	t.Setenv("PATH", strings.TrimPrefix(issuers.Path(i), "PATH="))
	var err error
	r.Script, err = script.Open(filepath.Join(issuers.Recipes(), i.Recipe), t.Output())
	r.must(err)
	return r
}

func (r *recipe) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// trial is `conclave rotation test`, whose verdict the issuer must confirm.
func (r *recipe) trial() {
	keys, all := r.issuer.Keys(), []rotator.Credential{r.request.Current}
	trial := script.Trial{Rotator: r.Script, Request: r.request, Save: func(c rotator.Credential) error {
		all, r.request.Current = append(all, c), c
		return nil
	}}
	r.must(trial.Run(r.Context()))
	for n, c := range all {
		if err, current := r.issuer.Login(c.Value, c.ID), c == r.request.Current; current && err != nil || !current && !errors.Is(err, issuers.ErrRejected) {
			r.Errorf("login with value %d of %d: %v", n+1, len(all), err)
		}
	}
	if now := r.issuer.Keys(); !slices.Equal(now, keys) {
		r.Errorf("the issuer lists %q, and listed %q", now, keys)
	}
}

// textStaysText gives the recipe syntax of shells, options, URLs, JSON and headers. If that were
// interpreted, the marker would exist or the text before it would work.
func (r *recipe) textStaysText() {
	marker, keys, current := filepath.Join(r.TempDir(), "marker"), r.issuer.Keys(), r.request.Current
	endings := []string{fmt.Sprintf(`$(touch %s)';touch %[1]s;'";touch %[1]s;"`, marker), " -oProxyCommand=touch " + marker, "\r\nX-Other: 1", "&a=b", "/tokens#", `","a":"b`}
	for _, ending := range endings[:testsize.Rounds(len(endings), 2)] {
		wrong := rotator.Credential{Value: current.Value[:min(len(current.Value), 90)] + ending, ID: current.ID}
		if accepted, _ := r.Check(r.Context(), r.request, wrong); accepted {
			r.Errorf("a value with %q is accepted", ending)
		}
		wrong.ID += ending
		_ = r.Revoke(r.Context(), r.request, wrong)
		for name, value := range r.request.Arguments {
			r.request.Arguments[name] = value + ending
			if _, err := r.Issue(r.Context(), r.request); err == nil {
				r.Errorf("issue succeeds with %q after %s", ending, name)
			}
			r.request.Arguments[name] = value
		}
	}
	r.must(r.issuer.Login(current.Value, current.ID))
	if _, err := os.Stat(marker); err == nil || !slices.Equal(r.issuer.Keys(), keys) {
		r.Error("text ran as a command, or changed the keys")
	}
}

func (r *recipe) noVerdict(when string) {
	if accepted, err := r.Check(r.Context(), r.request, r.request.Current); err == nil {
		r.Errorf("%s, check reports accepted=%v", when, accepted)
	}
}

func TestRecipes(t *testing.T) {
	testsize.FullOnly(t, "it needs MinIO, Gitea, RabbitMQ and oidc-provider")
	for name, start := range map[string]func(testing.TB) *issuers.Issuer{
		"ssh": issuers.SSH, "minio": issuers.MinIO, "minio-policy": issuers.RestrictedMinIO, "rabbitmq": issuers.RabbitMQ, "oidc": issuers.OIDC,
		"gitea-token": func(t testing.TB) *issuers.Issuer { i, _ := issuers.Gitea(t); return i },
		"gitea-oauth": func(t testing.TB) *issuers.Issuer { _, i := issuers.Gitea(t); return i },
	} {
		t.Run(name, func(t *testing.T) {
			r := openRecipe(t, start(t))
			r.trial()
			r.textStaysText()
			r.issuer.Stop()
			r.noVerdict("in an outage")
		})
	}
}

func TestSSHRecipe(t *testing.T) {
	first, second, admin := issuers.SSH(t), issuers.SSH(t), sshkey.New()
	r := openRecipe(t, first)
	r.textStaysText()

	file, marker := filepath.Join(first.Dir, issuers.AuthorizedKeys), filepath.Join(first.Dir, "marker")
	line, err := os.ReadFile(file)
	r.must(err)
	others := "# caf\xe9\r\n#" + strings.TrimSpace(string(line)) + "\n" + strings.TrimSpace(admin.Public()) + "\n"
	r.must(os.WriteFile(file, fmt.Appendf(nil, `%scommand="touch %s",%s`, others, marker, line), 0o600))
	if _, err := r.Issue(t.Context(), r.request); err == nil {
		t.Error("a key with a forced command has issued a key")
	}
	r.must(os.Remove(marker))
	r.request.Environment["SSH_ADMIN_KEY"] = admin.PEM()
	issued, err := r.Issue(t.Context(), r.request)
	r.must(err)
	r.must(first.Login(issued.Value, ""))
	if now, _ := os.ReadFile(file); !strings.HasPrefix(string(now), others) || first.Keys()[4] != first.Keys()[3] {
		t.Errorf("other lines or the options have changed:\n%s", now)
	}

	r.request.Arguments["hosts"] = second.Address
	r.noVerdict("with an unknown host key")
	r.request.Arguments["hosts"] += "," + first.Address
	r.request.Environment["SSH_KNOWN_HOSTS"] += "\n" + strings.TrimPrefix(second.Environment[0], "SSH_KNOWN_HOSTS=")
	r.noVerdict("when hosts disagree")
	if _, err := os.Stat(marker); err == nil {
		t.Error("a check ran the forced command")
	}
	first.Stop()
	r.noVerdict("when one host rejects the key and one is down")
}

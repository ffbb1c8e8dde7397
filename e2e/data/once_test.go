//go:build accept && linux

// Package data proves that no data is lost and that every answer is true, against real processes.
package data

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// once are the commands that print or write what nobody can read again. Parts of them are lines for
// a shell, in which $N is a name of their own, $IP the address of the node and $AUDIT its audit
// log.
var once = []struct {
	command, args string
	before        string // makes what the command needs
	shows         string // what it prints, as a regular expression
	field         bool   // it takes --field
	files         bool   // what must not be lost goes to files
	meanwhile     string // succeeds while the answer is missing
	after         string // succeeds once it is there
}{
	{
		command: "write", args: "auth/approle/role/$N/secret-id", field: true, shows: `secret_id +[0-9a-f-]{36}`,
		before: role, after: `test "$(conclave list auth/approle/role/$N/secret-id | tail -n +2 | wc -l)" = 1`,
	},
	{
		command: "delete", args: "sys/namespaces/$N --yes", shows: "signature",
		before: "conclave namespace create $N", after: "! conclave namespace read $N",
	},
	{
		command: "unwrap", args: "< $N", field: true, shows: "accessor",
		before: "conclave token create --policy default --wrap-ttl 5m --field token > $N",
	},
	{
		command: "approval run", args: `"$(cat $N.id)" --context first`, field: true, shows: "held",
		before: `conclave write identity/entity name=$N
			conclave operator cert issue $N --operator --entity $N --out $N
			conclave login --context $N --cert $N/client.crt --key $N/client.key
			conclave kv put secret/$N user=held
			conclave approval require secret/$N --approver $N --yes
			{ conclave --context first kv get secret/$N --request-approval test || true; } 2>&1 | grep -oE '[0-9a-f]{24}' | tail -1 > $N.id
			conclave --context $N approval approve "$(cat $N.id)" --yes`,
	},
	{command: "token create", args: "--policy default", field: true, shows: `cvs_\S+`},
	{
		command: "login", args: "--context $N --method approle role_id=@$N.role secret_id=@$N.secret", files: true, shows: "Logged in",
		before: role + `
			conclave read auth/approle/role/$N/role-id --field role_id > $N.role
			conclave write auth/approle/role/$N/secret-id --field secret_id > $N.secret`,
		after: "conclave token explain --context $N",
	},
	{
		command: "namespace shares", args: `$N --threshold 1 --recipient "$(cat holder.pub)"`, shows: "BEGIN AGE ENCRYPTED FILE",
		before: "conclave namespace create $N", meanwhile: "! conclave namespace seal $N --yes", after: "conclave namespace seal $N --yes",
	},
	{
		command: "namespace shares", args: "$N --threshold 2 --shares 2 --out $N", files: true, shows: "Wrote the shares to",
		before: "conclave namespace create $N", meanwhile: "! conclave namespace seal $N --yes",
		after: "conclave namespace seal $N --yes && cat $N/share-1 $N/share-2 | conclave namespace unseal $N",
	},
	{command: "namespace delete", args: "$N --yes", shows: "signature", before: "conclave namespace create $N"},
	{
		command: "namespace delete", args: "$N --yes --receipt $N", files: true, shows: "Deleted the namespace",
		before: "conclave namespace create $N", meanwhile: "test ! -e $N", after: "conclave namespace verify-receipt $N",
	},
	{
		command: "operator cert issue", args: "$N --operator --out $N", files: true, shows: "valid until",
		before: "conclave operator cert issue $N --operator --out $N", meanwhile: asNamed, after: asNamed,
	},
	{
		command: "breakglass claim", args: "$N --context first", shows: `cvs_\S+`,
		before: "conclave --context first breakglass access on-call --for 10m --emergency --incident $N --reason test --yes",
	},
	{
		command: "pki setup", args: `example.internal --mount $N --export-root-key $N --recipient "$(cat holder.pub)"`, files: true, shows: "The root key is only in",
		meanwhile: "test ! -e $N && ! conclave pki ca --mount $N", after: "test -s $N && conclave pki ca --mount $N",
	},
	{
		command: "pki issue", args: "a.example.internal --mount $N --out $N", files: true, shows: "tls.key",
		before: "conclave pki setup example.internal --yes --mount $N", meanwhile: "test ! -e $N/tls.key", after: "test -s $N/tls.key",
	},
	{command: "webhook create", args: "$N https://hooks.example/", shows: `whsec_\S+`},
	{command: "webhook rotate", args: "$N", shows: `whsec_\S+`, before: "conclave webhook create $N https://hooks.example/"},
	{command: "enroll token create", args: "$N --policy default", shows: `\S{40,}`},
	{command: "auth invite", args: "$N --reset --path $N", shows: `cv-invite\.\S{40,}`, before: "conclave auth enable userpass --path $N"},
	{command: "app credential", args: "$N --env dev", shows: `\S{40,}`, before: "conclave app create team/$N --env dev --identity cert"},
	{command: "env token create", args: "--app team/$N --env dev --name test", shows: `cv-service\.\S{40,}`, before: "conclave app create team/$N --env dev --identity token"},
	{command: "operator join-token", args: "$N", shows: `^\S{40,}\n$`},
	{
		command: "audit verify", args: "$AUDIT --checkpoint $N.first --out $N", files: true, shows: "intact",
		before: "conclave audit verify $AUDIT --out $N.first || test $? = 2; cp $N.first $N", meanwhile: "conclave audit verify $AUDIT --checkpoint $N", after: "conclave audit verify $AUDIT --checkpoint $N",
	},
	{command: "read", args: "sys/policies/acl/default --wrap-ttl 5m", shows: `cvs_\S+`},
	{command: "list", args: "sys/policies/acl --wrap-ttl 5m", shows: `cvs_\S+`},
}

const (
	approvers = `for name in first second; do
			conclave operator cert issue $name --operator --out $name
			conclave login --context $name --cert $name/client.crt --key $name/client.key
		done
		conclave breakglass setup --approvers first,second --threshold 2
		conclave write auth/token/roles/on-call allowed_policies=default`
	role    = "conclave write auth/approle/role/$N token_policies=default secret_id_num_uses=1\n"
	asNamed = `CONCLAVE_ADDR=$IP CONCLAVE_CACERT=$N/ca.crt CONCLAVE_CLIENT_CERT=$N/client.crt CONCLAVE_CLIENT_KEY=$N/client.key conclave operator members`
)

// again are the commands whose answers are there the next time as well, or that only say what they
// did. The end of TestOnce has 'operator ca rotate', and TestInitOnce has 'operator init'.
const again = `auth disable, auth enable, auth list, breakglass accept, breakglass access, breakglass drill, breakglass list, breakglass order,
	breakglass plan, breakglass resume, breakglass setup, breakglass status, breakglass targets, breakglass timeline, breakglass undo,
	breakglass verify, breakglass withdraw, completion bash, completion fish, completion powershell, completion zsh, database config,
	database creds, database health, database reset, database role, database rotate, database rotate-root, database static-role, dev, help,
	env annotate, env include, env inspect, env leaked, env previews, env rotate, env schedule,
	env diff, env export, env find, env get, env history, env import, env init, env list, env promote, env rename, env rollback, env rollout, env services, env set, env unset,
	import vault, kv copy, kv delete, kv destroy, kv diff, kv edit, kv get, kv list, kv metadata get, kv metadata purge, kv metadata put,
	kv move, kv patch, kv put, kv readers, kv restore, kv rollback, kv search, kv undelete, kv watch, lease list, lease show, lease renew,
	lease revoke, logout, mount disable, mount enable, mount list, namespace create, namespace list,
	namespace lock, namespace show, namespace seal, namespace unlock, namespace unseal, namespace verify-receipt, operator ca finish,
	operator ca rotate, operator ca status, operator cert list, operator cert revoke, operator confirm,
	operator generate-root start, operator init, operator join, operator members,
	operator approve-move, operator prefer, operator recover, operator rekey start, operator rekey verify,
	operator remove, operator restart-grant, operator role, operator rotate, operator seal, operator set-time-back, operator confirm-time, operator share verify,
	operator snapshot export, operator snapshot fetch, operator snapshot list, operator snapshot rehearse, operator snapshot restore, operator snapshot save, operator snapshot schedule delete,
	operator snapshot schedule set, operator snapshot schedule show, operator snapshot verify, operator status, operator transfer,
	operator unseal, operator upgrade-check, policy delete, policy list, policy paths, policy show, policy why, policy write,
	rotation calendar, rotation except, rotation impact, rotation now, rotation pause, rotation policy, rotation report, rotation resume,
	rotation serve, rotation test, rotation why, run, server, status, token show, token list, token renew, token revoke, webhook delete, webhook list, webhook test,
	operator dr follow, operator dr limit, operator dr promote start,
	operator dr status, operator dr token, operator dr unpair, operator dr unreplicated,
	operator setup, operator diagnose, operator dr resume, operator seals add, operator seals check, operator seals list, operator seals remove,
	kubernetes controller, kubernetes copy-binary, kubernetes injector,
	audit search, import env, kv generate, kv history, share, whoami,
	ssh setup, auth show, context delete, context list, mount show, webhook show, operator share cancel, operator share status, operator share submit,
	access offboard, team add, team create, team delete, team env add, team env remove, team list, team remove, team show,
	approval approve, approval cancel, approval deny, approval lift, approval list, approval require, approval requirements, approval show,
	access crossings, access exception delete, access exception request, access review cancel, access review keep,
	access review list, access review remove, access review show, access review sign-off, access review start, access what, access who, checklist, ui,
	aws-api credentials, aws-api disable, aws-api enable, aws-api status, import aws, import azure, import infisical, import kubernetes,
	sync create, sync check, sync copies, sync forget, sync pause, sync plan, sync delete, sync resume, sync list, sync show,
	policy diff, policy history, policy rollback,
	evidence create, evidence download, evidence list, evidence schedule delete, evidence schedule list, evidence schedule set, evidence sign-off, evidence verify,
	transit create, transit decrypt, transit delete, transit disable, transit enable, transit encrypt, transit jwks, transit jwt, transit list, transit receipt,
	transit retire, transit rewrap, transit rotate, transit show, transit sign, transit undelete, transit usage, transit verify, transit verify-receipt,
	pki acme eab, pki acme enable,
	mount tune, path-help, secrets disable, secrets enable, secrets list, secrets tune, version,
	app identity add, app identity list, app identity remove,
	env check, env token list, env token revoke,
	agent ready, proxy, app create, app list, app delete, app show, audit checkpoint, audit key, audit ship, audit sink acknowledge,
	audit sink create, audit sink list, audit sink delete, audit sink template, audit sink test, audit tail, enroll token list, enroll token revoke,
	findings accept, findings close, findings list, findings reopen, findings show, findings source create, findings source delete, findings source list,
	inventory dismiss, mount labels, operator profile adopt, operator profile show, policy unused, policy what-if, rotation cancel, rotation finish,
	operator join-rule admit, operator join-rule delete, operator join-rule set,
	operator join-rule show,
	operator lost-writes accept, operator lost-writes check, operator lost-writes replay, operator lost-writes status, operator revocations accept, operator revocations list, operator revocations replay, pki ca, pki list, pki revoke, pki rotate,
	adopt, adopt edit, adopt replace, adopt rotate, adopt status, adopt undo, agent unit,
	import abandon, import accept, import cutover, import status, import verify,
	auth set-mfa, auth set-password, team activity, team request,
	scan adopt, scan import, scan install-hook, webhook resume`

// desk is where an operator works.
type desk struct {
	*testing.T
	*harness.Cluster
	name string
}

// run runs a line with its output at a place. The error has what it says on standard error.
func (d *desk) run(line string, stdout *os.File) (string, error) {
	var printed, errors bytes.Buffer
	x := exec.CommandContext(d.Context(), "bash", "-c", line)
	x.Dir = filepath.Join(d.Dir, "operator")
	x.Env = append(d.Environment(), "N="+d.name, "IP="+d.Nodes[0].Address, "AUDIT="+filepath.Join(d.Nodes[0].Dir, "audit"))
	x.Stdout, x.Stderr = &printed, &errors
	if stdout != nil {
		x.Stdout = stdout
	}
	err := x.Run()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", line, err, &errors)
	}
	return printed.String(), err
}

func (d *desk) must(line, when string) {
	d.Helper()
	if line == "" {
		return
	}
	if out, err := d.run("set -e\n"+line, nil); err != nil {
		d.Fatalf("%s: %v\n%s", when, err, out)
	}
}

// outputs are places that take nothing.
func outputs(t *testing.T) map[string]*os.File {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	reader, closed, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = reader.Close()
	t.Cleanup(func() { _, _ = full.Close(), closed.Close() })
	return map[string]*os.File{"full disk": full, "closed pipe": closed}
}

var (
	failed   = regexp.MustCompile("exit status 2\n|signal: broken pipe\n")
	namedKey = regexp.MustCompile(`--idempotency-key \S+`)
)

// TestOnce runs each command that answers once with an output that takes nothing, on a disk without
// room for files, and with a field that the answer does not have. It fails then, and what was
// lost can be had again.
func TestOnce(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	known := strings.Split(strings.Join(strings.Fields(again), " "), ", ")
	for _, x := range once {
		known = append(known, x.command)
	}
	for _, name := range harness.Commands(t, harness.Binary(t, harness.Build{})) {
		if !slices.Contains(known, name) {
			t.Errorf("this test does not know whether 'conclave %s' answers once", name)
		}
	}
	first := &desk{t, c, "first"}
	first.must("ssh-keygen -q -t ed25519 -N '' -f holder; conclave auth enable approle", "at first")
	first.must(approvers, "at first")
	places := outputs(t)
	t.Run("commands", func(t *testing.T) {
		for i, x := range once {
			for j, trouble := range []string{"full disk", "closed pipe", "no room for files", "wrong field"} {
				if trouble == "wrong field" && !x.field || trouble == "no room for files" && !x.files {
					continue
				}
				t.Run(x.command+" "+x.args+" "+trouble, func(t *testing.T) {
					t.Parallel()
					d := &desk{t, c, fmt.Sprintf("run%d-%d", i, j)}
					d.must(x.before, "before")
					line, printed := "conclave "+x.command+" "+x.args, regexp.MustCompile(x.shows)
					spoilt := map[string]string{"no room for files": "ulimit -f 0\n" + line, "wrong field": line + " --field none"}[trouble]
					if spoilt == "" {
						spoilt = line
					}
					out, err := d.run(spoilt, places[trouble])
					if err == nil || !failed.MatchString(err.Error()) {
						t.Fatalf("it ends with %v", err)
					}
					if trouble == "wrong field" && !printed.MatchString(out) {
						t.Errorf("it does not show the answer: %s", out)
					}
					if !x.files || trouble == "no room for files" {
						d.must(x.meanwhile, "while the answer is missing")
						out, err = d.run(line+" "+namedKey.FindString(err.Error()), nil)
						if err != nil || !printed.MatchString(out) {
							t.Fatalf("again it answers %s, %v", out, err)
						}
					}
					d.must(x.after, "after")
				})
			}
		}
	})
	// The certificate of the operator is renewed by a command that cannot say so.
	if _, err := first.run("conclave operator ca rotate", places["full disk"]); err == nil {
		t.Error("the new authority is announced to nobody, without an error")
	}
	first.must("conclave operator ca finish --yes && conclave operator members", "after a rotation")
}

// TestInitOnce makes a cluster whose shares reach nobody. It is forgotten, and no context leads to
// it.
func TestInitOnce(t *testing.T) {
	t.Parallel()
	for trouble, place := range outputs(t) {
		t.Run(trouble, func(t *testing.T) {
			t.Parallel()
			d := &desk{t, harness.New(t, harness.Options{Nodes: 1}), "init"}
			if err := os.MkdirAll(filepath.Join(d.Dir, "operator"), 0o700); err != nil {
				t.Fatal(err)
			}
			d.must("ssh-keygen -q -t ed25519 -N '' -f holder", "at first")
			line := `conclave operator init --data-dir ` + d.Nodes[0].Dir + ` --threshold 1 --recipient "$(cat holder.pub)"`
			if _, err := d.run(line, place); err == nil || !strings.Contains(err.Error(), "Restart it") {
				t.Fatalf("without its output it ends with %v", err)
			}
			d.must("test -z \"$(find . -name '*.json')\"", "without a cluster")
			d.Nodes[0].Stop()
			d.Nodes[0].Start()
			d.Nodes[0].AwaitSetup()
			if out, err := d.run(line, nil); err != nil || !strings.Contains(out, "BEGIN AGE ENCRYPTED FILE") {
				t.Fatalf("again it answers %s, %v", out, err)
			}
		})
	}
}

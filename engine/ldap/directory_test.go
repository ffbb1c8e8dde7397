package ldap_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goldap "github.com/go-ldap/ldap/v3"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/ldap"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

type fields = map[string]any

const read, write = engine.Read, engine.Write

// world is a cluster with the engine, and an account of its own in a shared directory.
type world struct {
	*coretest.Stage
	*ldaptest.Directory
	name, dn, password string
	clock              clock
}

// clock is a node whose time can advance while jobs run.
type clock struct {
	*coretest.Node
	ahead atomic.Int64
	// alarmed says that a mount has an alarm.
	alarmed atomic.Bool
}

func (c *clock) Alarm(key, text string) {
	if key == "mounts" {
		c.alarmed.Store(text != "")
	}
}

func (c *clock) wrap(n *coretest.Node) (domain.Node, core.Peers) {
	c.Node = n
	return c, nil
}

func (c *clock) Now() time.Time { return c.Clock.Add(time.Duration(c.ahead.Load())) }

func (c *clock) View(ctx context.Context) (*fsm.State, time.Time, error) {
	s, _, err := c.Node.View(ctx)
	return s, c.Now(), err
}

func TestOpenLDAP(t *testing.T) {
	t.Parallel()
	run(t, ldaptest.OpenLDAP(t), cases, map[string]func(*world){
		"hashed passwords": hashedPasswords, "outage": outage, "surviving password": survivingPassword,
		"locked account": lockedAccount, "must change": mustChange, "renamed existing entry": renamedExistingEntry,
		"safe modify": safeModify, "expired lock": expiredLock, "literal password": literalPassword, "rejected bindpass": rejectedBindpass,
	})
}

func TestActiveDirectory(t *testing.T) {
	ldaptest.WithSamba(t, func(d *ldaptest.Directory) { run(t, d, cases) })
}

var cases = map[string]func(*world){
	"static role": staticRole, "schedule": scheduled, "compromised": compromised, "password rules": passwordRules, "root": rootRotation,
	"dynamic account": dynamicAccount, "failed creation": failedCreation, "foreign entry": foreignEntry, "ineffective deletion": ineffectiveDeletion,
	"repeated effects": repeatedEffects, "restore": restoredState, "moved account": movedAccount,
	"renamed account": renamedAccount, "copied account": copiedAccount, "time set back": timeSetBack, "reference": referenced,
}

func run(t *testing.T, d *ldaptest.Directory, all ...map[string]func(*world)) {
	for _, some := range all {
		for name, test := range some {
			t.Run(name, func(t *testing.T) {
				w := &world{Directory: d, name: "svc" + strings.ToLower(rand.Text()[:8]), password: ldaptest.Password()}
				w.Stage = coretest.New(t, coretest.Options{Engines: []engine.Engine{ldap.Engine()}, Wrap: w.clock.wrap}).Unseal()
				w.dn = d.AddUser(w.name, w.password)
				w.Succeeds(write, "sys/mounts/ldap", fields{"type": "ldap"})
				w.Succeeds(write, "ldap/config", d.EngineConfig())
				test(w)
			})
		}
	}
}

func (w *world) expect(what string, ok bool) {
	w.Helper()
	if !ok {
		w.Errorf("expected that %s", what)
	}
}

// eventually runs the leader's jobs until a condition is met.
func (w *world) eventually(what string, ok func() bool) {
	w.Helper()
	defer w.RunJobs()()
	testwait.Eventually(w, func() error {
		if !ok() {
			return errors.New("expected that " + what)
		}
		return nil
	})
}

func (w *world) static() fields { return fields{"username": w.name, "rotation_period": "1h"} }

func (w *world) current() string {
	return w.Succeeds(read, "ldap/static-cred/app", nil)["password"].(string)
}

func (w *world) manage() string {
	w.Succeeds(write, "ldap/static-role/app", w.static())
	return w.current()
}

// dynamic returns a role whose accounts begin with the name of the world, and join a group.
func (w *world) dynamic(group string) fields {
	role := w.DynamicRole()
	membership := "\ndn: " + group + "\nchangetype: modify\n%s: member\nmember: cn={{.Username}}," + ldaptest.People + "\n-\n"
	role["creation_ldif"] = fmt.Sprint(role["creation_ldif"]) + fmt.Sprintf(membership, "add")
	role["deletion_ldif"] = fmt.Sprint(role["deletion_ldif"]) + fmt.Sprintf(membership, "delete")
	role["username_template"] = w.name + "_{{random 8}}"
	return role
}

func (w *world) hasAccounts() bool {
	return strings.Contains(fmt.Sprint(w.Values(ldaptest.People, "cn")), w.name+"_")
}

func (w *world) issue(role fields) (dn, password string, lease fields) {
	w.Helper()
	w.Succeeds(write, "ldap/role/ci", role)
	out := w.Succeeds(read, "ldap/creds/ci", nil)
	return w.UserDN(out["username"].(string)), out["password"].(string), fields{"lease_id": out["lease_id"]}
}

func referenced(w *world) {
	w.Succeeds(write, "ldap/static-role/web.prod.app", w.static())
	w.CheckReferenceTo("ldap/static-cred/web.prod.app", "password")
}

func staticRole(w *world) {
	first := w.manage()
	w.Succeeds(write, "ldap/rotate-role/app", nil)
	w.expect("the new password works", w.current() != first && w.Accepts(w.dn, w.current()))
	w.expect("only Active Directory accepts the previous password", w.Accepts(w.dn, first) == w.AD)
	w.expect("the original password is revoked", !w.Accepts(w.dn, w.password))
	for message, role := range map[string]fields{
		"already rotates": {"username": "x", "dn": strings.ToUpper(w.dn)},
		"use rotate-root": {"username": "x", "dn": w.BindDN},
		"no such account": {"username": w.name[:9] + "*"},
	} {
		role["rotation_period"] = "1h"
		w.FailsWith(message, write, "ldap/static-role/other", role)
	}
	w.FailsWith("cannot be changed", write, "ldap/static-role/app", fields{"username": "other"})
	w.FailsWith("delete the static roles", engine.Delete, "ldap/config", nil)
	w.FailsWith("requires bindpass", write, "ldap/config", fields{"insecure_tls": true})
	w.FailsWith("only over TLS", write, "ldap/config", fields{"schema": "ad", "url": w.PlainURL})
	w.expect("the inventory has the role", strings.Contains(fmt.Sprint(w.Succeeds(read, "sys/inventory", nil)), "ldap/static-role/app"))
}

func scheduled(w *world) {
	w.Succeeds(write, "ldap/config", fields{"skip_static_role_import_rotation": true})
	w.Succeeds(write, "ldap/static-role/app", w.static())
	w.FailsWith("not known", read, "ldap/static-cred/app", nil)
	w.expect("the password is unchanged", w.Accepts(w.dn, w.password))
	w.Node.Clock = w.Node.Clock.Add(61 * time.Minute)
	w.eventually("the role is rotated", func() bool { return w.Succeeds(read, "ldap/static-role/app", nil)["last_vault_rotation"] != "" })
	w.expect("the new password works for a period", w.Accepts(w.dn, w.current()) && w.Succeeds(read, "ldap/static-cred/app", nil)["ttl"] == 3600.0)
}

func timeSetBack(w *world) {
	m := enginetest.New(ldap.Engine())
	enginetest.Call[proto.Message](w, m, write, "config", message(w, new(conclavev1.LDAPConfig), w.EngineConfig()))
	enginetest.CheckSchedule(w, m, "static-role/app", "static-role/app", message(w, new(conclavev1.LDAPStaticRole), w.static()), new(conclavev1.Nothing))
}

func compromised(w *world) {
	leaked := w.manage()
	w.Succeeds(write, "sys/rotation/rotate/ldap/static-role/app", fields{"compromised": true})
	w.eventually("the rotation finishes", func() bool {
		w.clock.ahead.Add(int64(100 * time.Millisecond)) // each step is planned for later
		return w.current() != leaked && w.Succeeds(read, "sys/rotation/why/ldap/static-role/app", nil)["state"].(fields)["step"] == ""
	})
	w.expect("only the new password works", !w.Accepts(w.dn, leaked) && w.Accepts(w.dn, w.current()))
}

// survivingPassword shows that a compromised rotation tests the previous password.
func survivingPassword(w *world) {
	m, _ := w.twice()
	enginetest.Call[proto.Message](w, m, write, "rotate-role/app", new(conclavev1.Nothing))
	w.Set(w.dn, "userPassword", enginetest.Call[*conclavev1.LDAPStaticCredentials](w, m, read, "static-cred/app", new(conclavev1.Nothing)).LastPassword)
	call := &engine.Call{Path: "static-role/app", Tx: m.State.Begin()}
	if err := m.Engine.Credentials.Steps.Retire(w.Context(), call, engine.Rotation{Compromised: true}); err != nil {
		w.Fatal(err)
	}
	err := m.Settle(call.Intent)
	w.expect("the step fails and is retried", strings.Contains(fmt.Sprint(err), "still accepts") && !engine.IsRejected(err))
}

// passwordRules shows that LDAP result 19 is final.
func passwordRules(w *world) {
	before := w.manage()
	w.Succeeds(write, "sys/policies/password/short", fields{"policy": "length = 5\nrule \"charset\" { charset = \"abcdefghijklmnop\" }"})
	w.Succeeds(write, "ldap/config", fields{"password_policy": "short"})
	w.FailsWith("nothing changed: cannot set the password: the directory returned LDAP result 19", write, "ldap/rotate-role/app", nil)
	out := w.Succeeds(read, "ldap/static-cred/app", nil)
	w.expect("the role keeps its password", out["password"] == before && out["pending_password"] == nil && w.Accepts(w.dn, before))
	w.Succeeds(engine.Delete, "ldap/static-role/app", nil)
	w.FailsWith("LDAP result 19", write, "ldap/static-role/app", w.static())
	w.FailsWith("no such static role", read, "ldap/static-role/app", nil)
}

func rootRotation(w *world) {
	name := w.dn
	if w.AD {
		name = `EXAMPLE\` + w.name
	}
	w.Succeeds(write, "ldap/config", fields{"binddn": name, "bindpass": w.password})
	w.FailsWith("snapshot", write, "ldap/rotate-root", nil)
	setup := w.EngineConfig()
	setup["binddn"], setup["bindpass"] = name, w.password
	for range 3 { // each needs the password of the one before
		w.Succeeds(write, "ldap/rotate-root", fields{"without_backup": true})
		w.FailsWith("omit bindpass", write, "ldap/config", setup) // it replaced the only working password
	}
	w.expect("the original password is revoked", !w.Accepts(w.dn, w.password))
	w.Succeeds(engine.Delete, "ldap/config", nil)
	w.FailsWith("omit bindpass", write, "ldap/config", setup) // leases still need the rotated one
	w.Succeeds(write, "ldap/config", w.EngineConfig())
}

func dynamicAccount(w *world) {
	group := w.AddGroup("g"+w.name, w.dn)
	dn, password, lease := w.issue(w.dynamic(group))
	w.expect("the account works and is a member", w.Accepts(dn, password) && len(w.Values(group, "member")) == 2)
	w.Succeeds(write, "sys/leases/renew", lease)
	w.Succeeds(engine.Delete, "ldap/role/ci", nil)
	w.Succeeds(engine.Delete, "ldap/config", nil)
	w.Succeeds(write, "sys/leases/revoke", lease)
	w.expect("the account and its membership are removed", !w.Exists(dn) && len(w.Values(group, "member")) == 1)
}

func failedCreation(w *world) {
	w.Succeeds(write, "ldap/role/ci", w.dynamic("cn=missing,"+ldaptest.Groups))
	w.FailsWith("record 2 of creation_ldif", read, "ldap/creds/ci", nil)
	w.eventually("the half-made account is removed", func() bool { return !w.hasAccounts() })
}

func foreignEntry(w *world) {
	role := w.DynamicRole()
	role["username_template"] = w.name + "{{unix_time}}"
	dn := w.AddUserAt(w.UserDN(fmt.Sprint(w.name, w.Node.Clock.Unix())), "f"+w.name, w.password)
	w.Succeeds(write, "ldap/role/ci", role)
	w.FailsWith("already exists", read, "ldap/creds/ci", nil)
	w.Succeeds(write, "sys/leases/revoke-prefix/ldap", nil)
	w.expect("the entry is untouched", w.Accepts(dn, w.password))
}

func ineffectiveDeletion(w *world) {
	role := w.DynamicRole()
	role["deletion_ldif"] = "dn: cn={{.Username}}," + ldaptest.People + "\nchangetype: modify\nreplace: description\ndescription: revoked"
	_, _, lease := w.issue(role)
	w.FailsWith("can still bind", write, "sys/leases/revoke", lease)
	dn, _, lease := w.issue(role)
	w.move(dn, "cn=r"+w.name, ldaptest.People)
	w.FailsWith("=r"+w.name, write, "sys/leases/revoke", lease)
}

func (w *world) move(dn, name, parent string) string {
	w.Admin(func(conn *goldap.Conn) error {
		return conn.ModifyDN(goldap.NewModifyDNRequest(dn, name, true, parent))
	})
	return name + "," + parent
}

// movedAccount has nothing at its original DN, so it looks like a deleted account.
func movedAccount(w *world) {
	group := w.AddGroup("g"+w.name, w.dn)
	dn, _, lease := w.issue(w.dynamic(group))
	moved := w.move(dn, `cn=Doe\, (`+w.name+")", ldaptest.Groups)
	if !w.AD { // Active Directory updates its groups
		w.Set(group, "member", w.dn, dn, moved)
	}
	w.Succeeds(write, "sys/leases/revoke", lease)
	w.expect("the account and its membership are removed", !w.Exists(moved) && len(w.Values(group, "member")) == 1)
}

func renamedAccount(w *world) {
	dn, _, lease := w.issue(w.DynamicRole())
	renamed := w.move(dn, "cn=r"+w.name, ldaptest.People)
	w.AddUserAt(dn, "n"+w.name, w.password)
	w.Succeeds(write, "sys/leases/revoke", lease)
	w.expect("the account is removed, and not the entry that took its DN", !w.Exists(renamed) && w.Exists(dn))
}

// renamedExistingEntry has a role that only sets the password of an entry.
func renamedExistingEntry(w *world) {
	const modify = "dn: cn={{.Username}}," + ldaptest.People + "\nchangetype: modify\n"
	w.AddUser(fmt.Sprint(w.name, w.Node.Clock.Unix()), w.password)
	dn, password, lease := w.issue(fields{
		"username_template": w.name + "{{unix_time}}",
		"creation_ldif":     modify + "replace: userPassword\nuserPassword: {{.Password}}", "deletion_ldif": modify + "delete: userPassword",
	})
	renamed := w.move(dn, "cn=r"+w.name, ldaptest.People)
	w.Succeeds(write, "sys/leases/revoke", lease)
	w.expect("the password is revoked", !w.Accepts(renamed, password))
}

// copiedAccount has a new ID, so only its name and password identify it.
func copiedAccount(w *world) {
	dn, password, lease := w.issue(w.DynamicRole())
	name, _, _ := strings.Cut(dn, ",")
	w.Delete(dn)
	w.AddUserAt(name+","+ldaptest.Groups, "c"+w.name, password)
	w.FailsWith("can still bind", write, "sys/leases/revoke", lease)
	w.Delete(name + "," + ldaptest.Groups)
	w.isWaiting("waiting until", lease)
	w.clock.ahead.Add(int64(time.Minute))
	w.Succeeds(write, "sys/leases/revoke", lease)
}

func hashedPasswords(w *world) {
	w.manage()
	optional, _, _ := w.issue(w.DynamicRole())
	role := w.DynamicRole()
	role["creation_ldif"] = fmt.Sprint(role["creation_ldif"]) + "objectClass: simpleSecurityObject"
	required, _, _ := w.issue(role)
	for _, dn := range []string{w.dn, optional, required} {
		stored := w.Values(dn, "userPassword")
		w.expect(dn+" has one hashed password", len(stored) == 1 && strings.HasPrefix(stored[0], "{SSHA}"))
	}
}

func outage(w *world) {
	before := w.manage()
	w.Process.Stop()
	w.FailsWith("keeps trying", write, "ldap/rotate-role/app", nil)
	w.Process.Start()
	out := w.Succeeds(read, "ldap/static-cred/app", nil)
	w.expect("readers get both passwords", out["password"] == before && out["pending_password"] != nil)
	w.eventually("the rotation is completed", func() bool { return w.current() == out["pending_password"] })
	w.expect("the new password works", w.Accepts(w.dn, w.current()))
}

func message[T proto.Message](t testing.TB, m T, f fields) T {
	text, _ := json.Marshal(f)
	given, _ := engine.Object(text)
	if err := engine.Fill(m, given); err != nil {
		t.Fatal(err)
	}
	return m
}

// twice returns a mount that runs each effect twice, as core does after a change of the leader.
func (w *world) twice() (*enginetest.Mount, *engine.Lease) {
	m := enginetest.New(ldap.Engine())
	enginetest.Call[proto.Message](w, m, write, "config", message(w, new(conclavev1.LDAPConfig), w.EngineConfig()))
	enginetest.Call[proto.Message](w, m, write, "role/ci", message(w, new(conclavev1.LDAPRole), w.dynamic(w.AddGroup("g"+w.name, w.dn))))
	enginetest.Call[proto.Message](w, m, write, "static-role/app", message(w, new(conclavev1.LDAPStaticRole), w.static()))
	_, lease, err := m.Lease(read, "creds/ci", new(conclavev1.Nothing))
	if err != nil {
		w.Fatal(fault.Detail(err))
	}
	return m, lease
}

func repeatedEffects(w *world) {
	m, lease := w.twice()
	out := enginetest.Call[*conclavev1.LDAPStaticCredentials](w, m, read, "static-cred/app", new(conclavev1.Nothing))
	w.expect("only the new password works, also in Active Directory", w.Accepts(w.dn, out.Password) && !w.Accepts(w.dn, w.password))
	if err := m.End(lease); err != nil || w.hasAccounts() {
		w.Errorf("the account is not removed: %v", fault.Detail(err))
	}
	left, _ := engine.RemainderOf(m.State.Begin(), lease.End.Subject)
	w.expect("only Active Directory leaves tickets", left != nil && (left.Until > m.Now().Unix()) == w.AD)
}

func restoredState(w *world) {
	m, lease := w.twice()
	differences := func(leased string) []string {
		compare, err := m.Engine.External.Compare(&engine.Call{Tx: m.State.Begin()}, map[string]bool{leased: true})
		if err != nil {
			w.Fatal(err)
		}
		lines, err := compare(w.Context())
		if err != nil {
			w.Fatal(err)
		}
		return lines
	}
	w.expect("the present state has no differences", len(differences(lease.End.Subject)) == 0)
	w.manage()
	w.Succeeds(write, "ldap/rotate-role/app", nil)
	got := fmt.Sprint(differences(w.UserDN("gone")))
	for _, want := range []string{"which no lease covers", "has no account cn=gone", "rejects the password of the static role app"} {
		w.expect(got+" contains "+want, strings.Contains(got, want))
	}
}

func TestConformance(t *testing.T) {
	t.Parallel()
	d := ldaptest.OpenLDAP(t)
	d.AddUser("app", ldaptest.Password())
	config := &conclavev1.LDAPConfig{Url: d.PlainURL, Binddn: d.BindDN, Bindpass: enginetest.Canary, Userdn: ldaptest.People}
	d.Set(d.BindDN, "userPassword", config.Bindpass)
	enginetest.Run(t, ldap.Engine(),
		enginetest.Example{Verb: write, Path: "config", Input: config},
		enginetest.Example{Verb: write, Path: "role/ci", Input: message(t, new(conclavev1.LDAPRole), d.DynamicRole())},
		enginetest.Example{Verb: read, Path: "creds/ci", Input: new(conclavev1.Nothing)},
		enginetest.Example{Verb: write, Path: "static-role/app", Input: &conclavev1.LDAPStaticRole{Username: "app", RotationPeriod: 3600}},
	)
}
